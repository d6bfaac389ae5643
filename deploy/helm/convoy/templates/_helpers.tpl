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
  restartPolicy: OnFailure
  serviceAccountName: {{ $name }}-bootstrap
  {{- include "convoy.scheduling" . | trim | nindent 2 }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: bootstrap
      {{- if has .Values.bootstrap.image (list "" (include "convoy.obsoleteBootstrapImage" .)) }}
      image: {{ include "convoy.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      {{- else }}
      image: {{ .Values.bootstrap.image | quote }}
      {{- end }}
      command: ["/bin/sh", "/scripts/found.sh"]
      env:
        - name: CONVOY_POD
          value: {{ $name }}-0
        - name: CONVOY_SECRET
          value: {{ $name }}-join
        - name: CONVOY_UPDATE
          value: {{ $update | quote }}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
      resources: {{- toYaml .Values.bootstrap.resources | nindent 8 }}
      volumeMounts:
        - name: scripts
          mountPath: /scripts
          readOnly: true
  volumes:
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
