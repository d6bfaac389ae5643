# Values that turn on every optional part of the chart.
replicas: 5
image: {repository: registry.example.org/mail/convoy, tag: "1.2", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
config:
  hostName: mail.example.com
  relayNetworks: [10.244.0.0/16, "fd00::/8"]
  extraNode: |
    log-format json
  extraShared: |
    <domain *>
        dkim-sign yes
    </domain>
    # Braces and quotes are text: {{ .Values }} "a: b"
  pushOnUpgrade: false
tls: {secretName: mail-tls}
sealingKey: {secretName: sealing}
zones: {whenUnsatisfiable: DoNotSchedule}
storage: {size: 1Ti, className: local}
resources: {requests: {cpu: 4, memory: 8Gi}, limits: {memory: 8Gi}}
service: {port: 2525, annotations: {example.com/team: mail}, ipFamilyPolicy: PreferDualStack}
externalService:
  enabled: true
  ports: [25, 587]
  ipFamilyPolicy: RequireDualStack
  annotations: {example.com/proxy-protocol: "*"}
  loadBalancerSourceRanges: [192.0.2.0/24]
  trustedProxies: [10.0.0.0/24]
livenessProbe: {failureThreshold: 12}
clusterDomain: k8s.example
podLabels: {team: mail, app.kubernetes.io/name: other}
nodeSelector: {example.com/role: mail}
tolerations: [{key: mail, operator: Exists}]
priorityClassName: high
extraEnv: [{name: TZ, value: UTC}]
extraVolumes: [{name: lists, configMap: {name: lists}}]
extraVolumeMounts: [{name: lists, mountPath: /lists}]
