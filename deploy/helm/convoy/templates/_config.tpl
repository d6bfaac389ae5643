{{/* A node's own file. convoy-start replaces @HOST@ with the pod's name, and adds cluster-zone. */}}
{{- define "convoy.nodeConfig" -}}
host-name {{ .Values.config.hostName | default "@HOST@" }}
spool /var/lib/convoy
admin-socket /run/convoy/mtad.sock
cluster-listener 0.0.0.0:2526
cluster-address @HOST@:2526
health-listener 0.0.0.0:8080
smtp-listener 0.0.0.0:2525
{{- with .Values.externalService }}
{{- if .enabled }}
smtp-listener 0.0.0.0:2527 source=external{{ if .trustedProxies }} proxy-protocol=yes{{ end }}
{{- range .trustedProxies }}
proxy-trusted-source {{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.tls.secretName }}
smtp-server-tls-certificate /secrets/tls/tls.crt
smtp-server-tls-key /secrets/tls/tls.key
{{- end }}
{{- if .Values.sealingKey.secretName }}
sealing-key-file /secrets/sealing/sealing.key
{{- end }}
{{- with .Values.config.extraNode }}
{{ include "convoy.text" . }}
{{- end }}
{{- end -}}

{{/*
The shared configuration. <source external> is there even without its listener, so that a pod can
open the listener before the next version has been pushed.
*/}}
{{- define "convoy.sharedConfig" -}}
# Clients of the external service may relay only after a login, whatever address they seem to have.
<source external>
    always-allow-relaying no
    process-x-virtual-mta no
    process-x-job no
</source>

<source {auth}>
    always-allow-relaying yes
    process-x-virtual-mta yes
    process-x-job yes
</source>
{{- if .Values.tls.secretName }}

<source 0/0>
    allow-starttls yes
    require-starttls-before-auth yes
</source>
{{- end }}
{{- range .Values.config.relayNetworks }}

<source {{ . }}>
    always-allow-relaying yes
    process-x-virtual-mta yes
    process-x-job yes
    log-connections yes
</source>
{{- end }}
{{- range list .Values.config.shared .Values.config.extraShared | compact }}

{{ include "convoy.text" . }}
{{- end }}
{{- end -}}

{{/* Text that may come from --set-file, without its byte order mark and with LF line ends. */}}
{{- define "convoy.text" -}}
{{ . | trimPrefix "\ufeff" | replace "\r\n" "\n" | replace "\r" "\n" | replace "\x1a" "" | trim }}
{{- end -}}
