apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: convoy
  labels:
    app.kubernetes.io/name: convoy
spec:
  serviceName: convoy
  # Additional pods join automatically. Before scaling down, remove their nodes from the cluster, or
  # the mail that they store will wait for them. See docs/how-to/kubernetes.md.
  replicas: 3
  # Start all pods in parallel: after a full stop, no node becomes ready until a second one runs.
  # A rollout then ignores pods with lower numbers that are down, so preStop protects the majority.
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
      # 4 hours: the longest that a deleted pod keeps running while the majority needs it. After a
      # failed probe, the node gets only the time for a drain and a shutdown. Karpenter ignores the
      # disruption budget from this long before a machine's deadline, so stay well below the
      # NodePool's terminationGracePeriod, which EKS Auto Mode sets to 24 hours.
      terminationGracePeriodSeconds: 14400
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
            # This list need not change when scaling up, because any member can admit a new node.
            - name: CONVOY_PEERS
              value: >-
                convoy-0.convoy.$(NAMESPACE).svc.cluster.local:2526
                convoy-1.convoy.$(NAMESPACE).svc.cluster.local:2526
                convoy-2.convoy.$(NAMESPACE).svc.cluster.local:2526
            - name: CONVOY_CREDENTIALS
              value: /join/credentials.pem
            # The most `worker-threads`. Remove it if you set a CPU limit, which then decides.
            - name: CONVOY_MAX_THREADS
              value: "4"
          command: ["/bin/sh", "-c"]
          # The shell kills a node that hangs in its shutdown. The kubelet would wait for the whole
          # grace period, which cannot be shortened once it has begun.
          args:
            - |
              [ "$POD" != convoy-0 ] || export CONVOY_FOUNDER=yes
              convoy-start &
              node=$!
              trap 'kill -HUP $node' HUP
              trap 'kill $node; (sleep 180; kill -KILL $node) &' INT TERM
              while wait $node; status=$?; kill -0 $node 2> /dev/null; do :; done
              exit $status
          ports:
            - name: smtp
              containerPort: 2525
            - name: cluster
              containerPort: 2526
            - name: health
              containerPort: 8080
          # At startup a node replays its log, and a new node waits to be admitted.
          startupProbe:
            httpGet:
              path: /health/live
              port: health
            periodSeconds: 5
            failureThreshold: 360
            terminationGracePeriodSeconds: 540
          livenessProbe:
            httpGet:
              path: /health/live
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 540
          # A node is not ready while it is draining, stopping, without a quorum or out of disk
          # space.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: health
            # A drained or removed node accepts mail for 5 s more. The services must notice by then.
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1
          lifecycle:
            preStop:
              exec:
                # Services send new clients here until every machine has learnt that the pod stops.
                # The drain then finishes transactions and transfers leadership. SIGTERM follows once
                # the other nodes have a majority. tee copies the reason for a wait to the log.
                command:
                  - /bin/sh
                  - -c
                  - sleep 10; timeout 400 mtactl drain; convoy-await-majority 2>&1 | tee /proc/1/fd/2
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
            - name: tls
              mountPath: /secrets/tls
              readOnly: true
      volumes:
        - name: run
          emptyDir: {}
        - name: config
          configMap:
            name: convoy
        # The Job fills this Secret after bootstrapping the cluster. The other nodes wait for it.
        - name: join
          secret:
            secretName: convoy-join
            optional: true
            defaultMode: 0440
        - name: tls
          secret:
            secretName: convoy-tls
            optional: true
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: store
      spec:
        accessModes: [ReadWriteOnce]
        # Prefer local disks: every commit waits for the disk, and Convoy replicates the data
        # itself.
        resources:
          requests:
            storage: 50Gi
