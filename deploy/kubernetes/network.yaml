# The SMTP and health ports are open to all clients, the cluster port only to the nodes. The cluster
# port also requires certificates; this policy is an additional safeguard.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: convoy
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: convoy
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: smtp
        - port: health
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: convoy
      ports:
        - port: cluster
