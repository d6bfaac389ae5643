apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: convoy
  labels:
    app.kubernetes.io/name: convoy
spec:
  serviceName: convoy
  # More join by themselves. Before there are fewer, their nodes have to be removed, or mail waits with
  # them: docs/cluster.md, "Kubernetes".
  replicas: 3
  # All at once: after a stop of the whole cluster no node gets ready before a second one is there.
  # Updates still go one by one, each waiting until the node before it is ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: convoy
  template:
    metadata:
      labels:
        app.kubernetes.io/name: convoy
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
    spec:
      # Two replicas of a message on one machine would be lost together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: convoy
      # Convoy can spread replicas only over the zones that have a pod. DoNotSchedule enforces the
      # spread, but schedules nothing on machines without the zone label.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: convoy
      # The drain, which waits up to five minutes for a pod that has just come back to catch up; then
      # what is left to finish (see preStop).
      terminationGracePeriodSeconds: 540
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mtad
          image: convoy
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CONVOY_HOST
              value: $(POD).convoy.$(NAMESPACE).svc.cluster.local
            # Becomes `cluster-zone`. Kubernetes copies this label from the machine to the pod since
            # version 1.35; where it does not, the value is empty and the node has no zone.
            - name: CONVOY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # More nodes need no change here: any member can let them in.
            - name: CONVOY_PEERS
              value: >-
                convoy-0.convoy.$(NAMESPACE).svc.cluster.local:2526
                convoy-1.convoy.$(NAMESPACE).svc.cluster.local:2526
                convoy-2.convoy.$(NAMESPACE).svc.cluster.local:2526
            - name: CONVOY_CREDENTIALS
              value: /join/credentials.pem
          command: ["/bin/sh", "-c"]
          args:
            - |
              [ "$POD" != convoy-0 ] || export CONVOY_FOUNDER=yes
              exec convoy-start
          ports:
            - name: smtp
              containerPort: 2525
            - name: cluster
              containerPort: 2526
            - name: health
              containerPort: 8080
          # A start reads the log of the last run, and a new node waits to be let in.
          startupProbe:
            httpGet:
              path: /health/live
              port: health
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet:
              path: /health/live
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Not ready: draining, stopping, no quorum, disk full.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 1
          lifecycle:
            preStop:
              exec:
                # New clients go elsewhere, transactions end, other nodes take over what this one
                # leads, and have all that they missed. SIGTERM comes after it.
                command: ["mtactl", "drain"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
            limits:
              memory: 2Gi
          volumeMounts:
            - name: store
              mountPath: /var/lib/convoy
            - name: run
              mountPath: /run/convoy
            - name: config
              mountPath: /etc/convoy
              readOnly: true
            - name: join
              mountPath: /join
              readOnly: true
      volumes:
        - name: run
          emptyDir: {}
        - name: config
          configMap:
            name: convoy
        # Made by the Job when it has founded the cluster; until then the other nodes wait.
        - name: join
          secret:
            secretName: convoy-join
            optional: true
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: store
      spec:
        accessModes: [ReadWriteOnce]
        # Local disks are best: every commit waits for them, and the cluster replicates already.
        resources:
          requests:
            storage: 50Gi
