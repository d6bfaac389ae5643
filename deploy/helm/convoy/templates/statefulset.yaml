{{- $name := include "convoy.fullname" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  {{- include "convoy.metadata" . | nindent 2 }}
  annotations:
    convoy/template: {{ include "convoy.templateHash" . | quote }}
spec:
  serviceName: {{ $name | quote }}
  replicas: {{ .Values.replicas }}
  # After a full stop, no node becomes ready until a second one runs. A rollout then ignores pods
  # with lower numbers that are down, so preStop protects the majority.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "convoy.selector" . | nindent 6 }}
  template:
    {{- block "convoy.podTemplate" . }}
    {{- $name := include "convoy.fullname" . }}
    {{- $domain := include "convoy.domain" . }}
    metadata:
      labels:
        {{- merge (include "convoy.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        # The pod mounts this, so it keeps the configuration of its own revision.
        convoy/config: |
          {{- include "convoy.nodeConfig" . | nindent 10 }}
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
      securityContext: {{- include "convoy.podSecurityContext" . | nindent 8 }}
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
            {{- if not ((.Values.resources).limits).cpu }}
            - name: CONVOY_MAX_THREADS
              value: {{ include "convoy.maxThreads" . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          command: ["/bin/sh", "-c"]
          # The shell kills a node that hangs in its shutdown. The kubelet would wait for the whole
          # grace period, which cannot be shortened once it has begun.
          args:
            - |
              [ "$POD" != {{ $name }}-0 ] || export CONVOY_FOUNDER=yes
              convoy-start &
              node=$!
              trap 'kill -HUP $node' HUP
              trap 'kill $node; (sleep 180; kill -KILL $node) &' INT TERM
              while wait $node; status=$?; kill -0 $node 2> /dev/null; do :; done
              exit $status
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
            {{- range $port, $values := include "convoy.httpPorts" . | fromYaml }}
            - name: {{ $port }}
              containerPort: {{ .target }}
            {{- end }}
          {{- range $probe, $path := dict "startupProbe" "live" "livenessProbe" "live" "readinessProbe" "ready" }}
          {{ $probe }}:
            httpGet:
              path: /health/{{ $path }}
              port: health
            {{- if eq $path "live" }}
            terminationGracePeriodSeconds: {{ min 540 $.Values.terminationGracePeriodSeconds }}
            {{- end }}
            {{- with get $.Values $probe }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          lifecycle:
            preStop:
              exec:
                # Services send new clients here until every machine has learnt that the pod stops.
                # tee copies the reason for a wait to the log.
                command:
                  - /bin/sh
                  - -c
                  - sleep 10; timeout 400 mtactl drain; convoy-await-majority 2>&1 | tee /proc/1/fd/2
          securityContext: {{- include "convoy.securityContext" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: store
              mountPath: /var/lib/convoy
            - name: run
              mountPath: /run/convoy
            - name: convoy-config
              mountPath: /etc/convoy
              readOnly: true
            - name: join
              mountPath: /join
              readOnly: true
            {{- include "convoy.mounts" . | trim | nindent 12 }}
      volumes:
        - name: run
          emptyDir: {}
        - name: convoy-config
          downwardAPI:
            items:
              - path: config
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.annotations['convoy/config']
        - name: join
          secret:
            secretName: {{ $name }}-join
            defaultMode: 0440
        {{- include "convoy.volumes" . | trim | nindent 8 }}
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
