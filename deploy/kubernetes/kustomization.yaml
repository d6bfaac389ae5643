# Three nodes in Kubernetes:
#
#   kubectl create namespace mail
#   kubectl apply -k deploy/kubernetes
#   kubectl -n mail exec convoy-0 -- mtactl cluster status
#
# Build the image from deploy/container/Containerfile and push it to a registry that the Kubernetes
# cluster can reach.

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mail
resources:
  - services.yaml
  - statefulset.yaml
  - disruption.yaml
  - network.yaml
  - found.yaml
configMapGenerator:
  - name: convoy
    files:
      - config=node.conf
  # A Job is immutable, so the ConfigMap that it mounts needs a fixed name.
  - name: convoy-found
    files:
      - found.sh
      - common.sh
      - cluster.conf
    options:
      disableNameSuffixHash: true
images:
  - name: convoy
    newName: registry.example.com/convoy
    newTag: "0.7.0"
