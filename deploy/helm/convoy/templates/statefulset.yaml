{{- $name := include "convoy.fullname" . -}}
{{- $domain := include "convoy.domain" . -}}
{{- $secrets := dict "tls" .Values.tls.secretName "sealing" .Values.sealingKey.secretName -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  {{- include "convoy.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name | quote }}
  replicas: {{ .Values.replicas }}
  # After a full stop, no node becomes ready until a second one runs. Updates still proceed one pod
  # at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "convoy.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "convoy.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "convoy.nodeConfig" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "convoy.scheduling" . | trim | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if .Values.allowSharedMachines }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "convoy.selector" . | nindent 20 }}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "convoy.selector" . | nindent 18 }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- include "convoy.selector" . | nindent 14 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | int }}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mtad
          image: {{ include "convoy.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CONVOY_HOST
              value: $(POD).{{ $domain }}
            # Becomes `cluster-zone`. Kubernetes copies this label from the machine to the pod since
            # version 1.35; where it does not, the value is empty and the node has no zone.
            - name: CONVOY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # Any member can admit a new node, so scaling does not change this list and restarts
            # no pod.
            - name: CONVOY_PEERS
              value: >-
                {{- range until 3 }}
                {{ $name }}-{{ . }}.{{ $domain }}:2526
                {{- end }}
            - name: CONVOY_CREDENTIALS
              value: /join/credentials.pem
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          command: ["/bin/sh", "-c"]
          args:
            - |
              [ "$POD" != {{ $name }}-0 ] || export CONVOY_FOUNDER=yes
              exec convoy-start
          ports:
            - name: smtp
              containerPort: 2525
            - name: cluster
              containerPort: 2526
            - name: health
              containerPort: 8080
            {{- if .Values.externalService.enabled }}
            - name: external
              containerPort: 2527
            {{- end }}
          {{- range $probe, $path := dict "startupProbe" "live" "livenessProbe" "live" "readinessProbe" "ready" }}
          {{ $probe }}:
            httpGet:
              path: /health/{{ $path }}
              port: health
            {{- with get $.Values $probe }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          lifecycle:
            preStop:
              exec:
                command: ["mtactl", "drain"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: store
              mountPath: /var/lib/convoy
            - name: run
              mountPath: /run/convoy
            - name: config
              mountPath: /etc/convoy
              readOnly: true
            - name: join
              mountPath: /join
              readOnly: true
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - name: {{ $volume }}
              mountPath: /secrets/{{ $volume }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: run
          emptyDir: {}
        - name: config
          configMap:
            name: {{ $name | quote }}
        - name: join
          secret:
            secretName: {{ $name }}-join
            defaultMode: 0440
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ $secret | quote }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  # Kubernetes keeps these volumes when the StatefulSet is scaled down or deleted.
  volumeClaimTemplates:
    - metadata:
        name: store
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
