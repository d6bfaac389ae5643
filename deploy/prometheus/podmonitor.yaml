# For the Prometheus Operator, which ignores pod annotations:
#
#   kubectl -n mail apply -f podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: convoy
spec:
  # The name of the job is `convoy`, as alerts.yaml expects.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: convoy
  podMetricsEndpoints:
    - port: health
      # ConvoyLogStalled needs this interval to fire within 10 s.
      interval: 2s
