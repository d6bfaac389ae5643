# Evict one pod at a time, because two of three nodes are needed for a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: convoy
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: convoy
