# DNS names for the nodes, such as convoy-0.convoy.mail.svc.cluster.local. They include pods that
# are not ready, because a node becomes ready only after it has reached the others.
apiVersion: v1
kind: Service
metadata:
  name: convoy
  labels: &labels
    app.kubernetes.io/name: convoy
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: cluster
      port: 2526
      targetPort: cluster
---
# SMTP for other pods, routed to nodes that accept mail. For external clients, use
# `type: LoadBalancer` with `externalTrafficPolicy: Local` and a load balancer that preserves client
# addresses. Otherwise external clients appear to be pods, which cluster.conf allows to relay, and
# the cluster becomes an open relay.
#
# The service has the primary address family of the Kubernetes cluster. For both families, first let
# the pods' networks of both relay in cluster.conf, then add `ipFamilyPolicy: PreferDualStack`.
apiVersion: v1
kind: Service
metadata:
  name: convoy-smtp
  labels:
    app.kubernetes.io/name: convoy
spec:
  selector:
    app.kubernetes.io/name: convoy
  ports:
    - name: smtp
      port: 25
      targetPort: smtp
