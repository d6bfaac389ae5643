{{/*
The prefix of all object names. It begins with a letter, as a Service's name must, and leaves room
for the suffixes of Jobs and pods. A hash keeps long release names apart.
*/}}
{{- define "convoy.fullname" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (hasPrefix "convoy" $name) }}{{ $name = print "convoy-" $name }}{{ end -}}
{{- if gt (len $name) 40 -}}
{{- $name = printf "%s-%s" ($name | trunc 31 | trimSuffix "-") (.Release.Name | sha256sum | trunc 8) -}}
{{- end -}}
{{- .Values.fullnameOverride | default $name -}}
{{- end -}}

{{/* Selects the nodes of this release. The alerts in deploy/prometheus depend on the name. */}}
{{- define "convoy.selector" -}}
app.kubernetes.io/name: convoy
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The namespace and the labels of every object. */}}
{{- define "convoy.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "convoy.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "convoy.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/*
The default of bootstrap.image in release 0.2.0, which --reuse-values and copies of values.yaml keep.
It counts as unset, because that tag may not exist.
*/}}
{{- define "convoy.obsoleteBootstrapImage" -}}
docker.io/alpine/kubectl:1.32.4
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "convoy.domain" -}}
{{ include "convoy.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/*
A Job is immutable, so each revision has its own. The values are part of the hash for tools that
render every revision as the first.
*/}}
{{- define "convoy.jobName" -}}
{{- $inputs := list .Release.Revision .Chart.Version .Values | toJson -}}
{{ include "convoy.fullname" . }}-bootstrap-{{ $inputs | sha256sum | trunc 8 }}
{{- end -}}

{{/* Changes when the pods of the nodes have to be replaced. */}}
{{- define "convoy.templateHash" -}}
{{ include "convoy.podTemplate" . | fromYaml | toJson | sha256sum | trunc 16 }}
{{- end -}}

{{/* The pod of the Job and of the CronJob. Takes the root context and the value of CONVOY_UPDATE. */}}
{{- define "convoy.bootstrapPod" -}}
{{- $update := index . 1 -}}
{{- with index . 0 -}}
{{- $name := include "convoy.fullname" . -}}
metadata:
  labels:
    app.kubernetes.io/name: convoy-bootstrap
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
spec:
  # The log of a failed pod stays.
  restartPolicy: Never
  serviceAccountName: {{ $name }}-bootstrap
  {{- include "convoy.scheduling" . | trim | nindent 2 }}
  securityContext: {{- include "convoy.podSecurityContext" . | nindent 4 }}
  containers:
    - name: bootstrap
      {{- if has .Values.bootstrap.image (list "" (include "convoy.obsoleteBootstrapImage" .)) }}
      image: {{ include "convoy.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      {{- else }}
      image: {{ .Values.bootstrap.image | quote }}
      {{- end }}
      workingDir: /tmp
      command: ["/bin/sh", "/scripts/found.sh"]
      env:
        - name: CONVOY_POD
          value: {{ $name }}-0
        - name: CONVOY_SECRET
          value: {{ $name }}-join
        - name: CONVOY_UPDATE
          value: {{ $update | quote }}
        - name: CONVOY_PODS
          value: "{{ range untilStep 1 (int .Values.replicas) 1 }}{{ $name }}-{{ . }} {{ end }}"
        - name: HOME
          value: /tmp
      securityContext: {{- include "convoy.securityContext" . | nindent 8 }}
      resources: {{- toYaml .Values.bootstrap.resources | nindent 8 }}
      volumeMounts:
        - name: scripts
          mountPath: /scripts
          readOnly: true
        - name: tmp
          mountPath: /tmp
  volumes:
    - name: tmp
      emptyDir: {}
    - name: scripts
      secret:
        secretName: {{ $name }}-bootstrap
{{- end -}}
{{- end -}}

{{/* The fields that the pods of the nodes and of the Jobs have in common. */}}
{{- define "convoy.scheduling" -}}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
The security contexts of all pods and containers. The defaults are here as well as in values.yaml,
because `helm upgrade --reuse-values` ignores the defaults of values that are new.
*/}}
{{- define "convoy.podSecurityContext" -}}
{{- $default := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{ .Values.podSecurityContext | default $default | toYaml }}
{{- end -}}

{{- define "convoy.securityContext" -}}
{{- $default := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true
  "capabilities" (dict "drop" (list "ALL")) -}}
{{ .Values.securityContext | default $default | toYaml }}
{{- end -}}

{{/* The files that the configuration may name, for the nodes and for the check. */}}
{{- define "convoy.mounts" -}}
{{- range $volume, $secret := dict "tls" .Values.tls.secretName "sealing" .Values.sealingKey.secretName }}
{{- if $secret }}
- name: {{ $volume }}
  mountPath: /secrets/{{ $volume }}
  readOnly: true
{{- end }}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "convoy.volumes" -}}
{{- range $volume, $secret := dict "tls" .Values.tls.secretName "sealing" .Values.sealingKey.secretName }}
{{- if $secret }}
- name: {{ $volume }}
  secret:
    secretName: {{ $secret | quote }}
    defaultMode: 0440
{{- end }}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The HTTP interfaces that are enabled: their values with defaults, by the name of their port. */}}
{{- define "convoy.httpPorts" -}}
{{- $ports := dict -}}
{{- if (.Values.httpApi).enabled -}}
{{- $_ := merge (deepCopy .Values.httpApi) (dict "port" 443 "target" 8443) | set $ports "api" -}}
{{- end -}}
{{- if (.Values.management).enabled -}}
{{- $_ := merge (deepCopy .Values.management) (dict "port" 8081 "target" 8081) | set $ports "management" -}}
{{- end -}}
{{ toYaml $ports }}
{{- end -}}

{{/* Four, or the CPU request if that is more. */}}
{{- define "convoy.maxThreads" -}}
{{- $cpu := ((.Values.resources).requests).cpu | default 0 | toString -}}
{{- $cores := divf (trimSuffix "m" $cpu) (hasSuffix "m" $cpu | ternary 1000 1) -}}
{{ $cores | ceil | int | max 4 }}
{{- end -}}
