{{- $name := include "convoy.fullname" . -}}
{{- $config := ne (toString .Values.config.check) "false" -}}
{{- /* A hook runs before the objects that a parent chart or a controller would create for it. */ -}}
{{- $needs := or .Values.tls.secretName .Values.sealingKey.secretName .Values.extraVolumes .Values.extraEnv
  .Values.imagePullSecrets .Values.priorityClassName -}}
{{- $hooks := and $config (not $needs) | ternary "pre-install,pre-upgrade,pre-rollback" "pre-upgrade,pre-rollback" -}}
{{- define "convoy.checkMetadata" -}}
name: {{ include "convoy.fullname" (index . 0) }}-check
{{ include "convoy.metadata" (index . 0) }}
annotations:
  helm.sh/hook: {{ index . 1 }}
  helm.sh/hook-weight: {{ index . 2 | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}
# Checks the configuration, the number of replicas and the pods before Helm changes anything. All that
# the Job needs is a hook too, because the release may have no objects yet.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "convoy.checkMetadata" (list . $hooks 0) | nindent 2 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: convoy-bootstrap
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-check
      {{- include "convoy.scheduling" . | trim | nindent 6 }}
      securityContext: {{- include "convoy.podSecurityContext" . | nindent 8 }}
      containers:
        - name: check
          image: {{ include "convoy.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["/bin/sh", "/convoy-check/check.sh"]
          env:
            - name: POD
              value: {{ $name }}-0
            - name: CONVOY_HOST
              value: {{ $name }}-0.{{ include "convoy.domain" . }}
            - name: CHECK_NAME
              value: {{ $name | quote }}
            - name: CHECK_DOMAIN
              value: {{ include "convoy.domain" . }}
            - name: CHECK_REPLICAS
              value: {{ .Values.replicas | int | quote }}
            - name: CHECK_TEMPLATE
              value: {{ include "convoy.templateHash" . | quote }}
            - name: CHECK_CONFIG
              value: /convoy-check/node.conf
            - name: CHECK_SHARED
              value: /convoy-check/cluster.conf
            - name: CHECK_RUN
              value: /run/convoy
            {{- with and $config .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext: {{- include "convoy.securityContext" . | nindent 12 }}
          {{- /* The configuration may load large lists, so the check gets a node's memory limit. */}}
          {{- $resources := .Values.bootstrap.resources | default dict | deepCopy }}
          {{- with ((.Values.resources).limits).memory }}
          {{- $resources = mergeOverwrite $resources (dict "limits" (dict "memory" .)) }}
          {{- end }}
          resources: {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - name: store
              mountPath: /var/lib/convoy
            - name: run
              mountPath: /run/convoy
            - name: convoy-check
              mountPath: /convoy-check
              readOnly: true
            {{- if $config }}
            {{- include "convoy.mounts" . | trim | nindent 12 }}
            {{- end }}
      volumes:
        - name: store
          emptyDir: {}
        - name: run
          emptyDir: {}
        - name: convoy-check
          secret:
            secretName: {{ $name }}-check
        {{- if $config }}
        {{- include "convoy.volumes" . | trim | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "convoy.checkMetadata" (list . $hooks -2) | nindent 2 }}
stringData:
  {{- range list "check.sh" "common.sh" }}
  {{ . }}: |
    {{- $.Files.Get (print "files/" .) | nindent 4 }}
  {{- end }}
  {{- if $config }}
  node.conf: |
    {{- include "convoy.nodeConfig" . | nindent 4 }}
  {{- if .Values.config.pushOnUpgrade }}
  cluster.conf: |
    {{- include "convoy.sharedConfig" . | nindent 4 }}
  {{- end }}
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "convoy.checkMetadata" (list . $hooks -2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "convoy.checkMetadata" (list . $hooks -2) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name | quote }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range until (max 3 .Values.replicas | int) }}
      - {{ $name }}-{{ . }}
      {{- end }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/exec]
    resourceNames: [{{ $name }}-0, {{ $name }}-1, {{ $name }}-2]
    verbs: [create, get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "convoy.checkMetadata" (list . $hooks -1) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-check
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-check
    namespace: {{ .Release.Namespace | quote }}
