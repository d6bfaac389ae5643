# Where Prometheus runs by its operator, which does not look at annotations of pods:
#
#   kubectl -n mail apply -f deploy/prometheus/podmonitor.yaml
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
      # ConvoyLogStalled needs it to fire within 10 s.
      interval: 2s
