# Bootstraps the cluster on convoy-0 and creates a Secret with which the other nodes join. The Job
# is safe to run again: it skips completed steps and renews the credentials.
apiVersion: batch/v1
kind: Job
metadata:
  name: convoy-found
spec:
  backoffLimit: 20
  # A Job's image cannot be changed, so the Job must be gone before a new image is applied.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: convoy-found
    spec:
      restartPolicy: OnFailure
      serviceAccountName: convoy-found
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: found
          image: convoy
          command: ["/bin/sh", "/scripts/found.sh"]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: scripts
              mountPath: /scripts
              readOnly: true
      volumes:
        - name: scripts
          configMap:
            name: convoy-found
---
# Renews the credentials for joining nodes every month.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: convoy-renew
spec:
  schedule: "0 3 1 * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 20
      template:
        metadata:
          labels:
            app.kubernetes.io/name: convoy-found
        spec:
          restartPolicy: OnFailure
          serviceAccountName: convoy-found
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: found
              image: convoy
              command: ["/bin/sh", "/scripts/found.sh"]
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: scripts
                  mountPath: /scripts
                  readOnly: true
          volumes:
            - name: scripts
              configMap:
                name: convoy-found
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: convoy-found
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: convoy-found
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [convoy-0]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/exec]
    resourceNames: [convoy-0]
    # kubectl opens the connection with GET or POST, depending on its version.
    verbs: [create, get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [convoy-join]
    # The script uses server-side apply, for which RBAC can restrict "create" to a name.
    verbs: [create, get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: convoy-found
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: convoy-found
subjects:
  - kind: ServiceAccount
    name: convoy-found
