# Three nodes of Ottla on Kubernetes: `kubectl apply -f cluster.yaml`. Clients inside the cluster use ottla:9092.
#
# Each topic has three replicas. Kubernetes restarts one node after the other, and waits until its replicas are in sync again.
# The number of nodes is fixed. The chart in ../helm can grow and shrink.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla
  labels: {app.kubernetes.io/name: ottla}
data:
  # The listeners. KAFKA_ADVERTISED_LISTENERS below contains the address for applications. FORWARD is for
  # `kubectl port-forward`. A client needs all three pods, so they advertise localhost:9094, 9095 and 9096.
  server.properties: |
    process.roles=broker,controller
    # node.id is the pod's number plus 1: see the container's command.
    controller.quorum.voters=1@ottla-0.ottla-headless:9093,2@ottla-1.ottla-headless:9093,3@ottla-2.ottla-headless:9093
    listeners=PLAINTEXT://:9092,FORWARD://:9094,CONTROLLER://:9093
    controller.listener.names=CONTROLLER
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,FORWARD:PLAINTEXT,CONTROLLER:PLAINTEXT
    log.dirs=/var/lib/kafka/data
    num.partitions=3
    default.replication.factor=3
    min.insync.replicas=2
    metrics.address=:9404
---
apiVersion: v1
kind: Service
metadata:
  name: ottla
  labels: {app.kubernetes.io/name: ottla}
spec:
  # The Helm chart's pods have this label too. They get no clients from here, because they have no port named kafka.
  selector: {app.kubernetes.io/name: ottla}
  # A broker with a full disk is not ready, but clients must reach it to read records and delete topics.
  publishNotReadyAddresses: true
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: metrics, port: 9404, targetPort: metrics}
---
# Gives the pod a stable name (ottla-0.ottla-headless), even while it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: ottla-headless
  labels: {app.kubernetes.io/name: ottla}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ottla}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: controller, port: 9093, targetPort: controller}
---
# Evictions and drained machines stop only one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
  labels: {app.kubernetes.io/name: ottla}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ottla}
    # Not the Helm chart's pods: Kubernetes cannot evict a pod with two budgets.
    matchExpressions:
      - {key: statefulset.kubernetes.io/pod-name, operator: In, values: [ottla-0, ottla-1, ottla-2]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
  labels: {app.kubernetes.io/name: ottla}
spec:
  serviceName: ottla-headless
  replicas: 3
  # The first start needs all nodes at the same time. Updates still restart one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: ottla}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ottla}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9404"
        prometheus.io/path: /metrics
    spec:
      # On different machines, if there are enough.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ottla}
      # Time to answer requests in progress and to write everything to disk. Normally this takes much less.
      terminationGracePeriodSeconds: 30
      # Kubernetes sets variables for each service. Those for a service named kafka begin with KAFKA_ and would look
      # like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 0
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: ottla
          image: ottla
          imagePullPolicy: IfNotPresent
          command:
            - bash
            - -c
            - |
              ordinal=${HOSTNAME##*-}
              KAFKA_ADVERTISED_LISTENERS+=,FORWARD://localhost:$((9094 + ordinal))
              exec ottla serve /etc/ottla/server.properties --override node.id=$((ordinal + 1))
          env:
            # All nodes must have the same id. `ottla storage random-uuid` prints a new one.
            - name: CLUSTER_ID
              value: 5L6g3nShT-eMCtK--X86sw
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The address for clients. Not the pod's IP address, because that changes with each restart, and some
            # clients do not look up the new one.
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD_NAME).ottla-headless.$(POD_NAMESPACE).svc:9092
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: forward, containerPort: 9094}
            - {name: metrics, containerPort: 9404}
          # Fails only if the process does not start at all. After a kill, the broker reads the end of its record files.
          # During this time it is healthy but not ready, so it is not killed.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 1
            failureThreshold: 60
          # Fails after a failed write or sync. A restart opens the log directory again.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Fails while the node starts or stops, or has no disk space. A rollout waits for it.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            # Ottla keeps recent records and requests in memory, in proportion to the machine's memory
            # (ottla.store.tail.memory.bytes, queued.max.request.bytes).
            limits: {memory: 3Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: config, mountPath: /etc/ottla, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: ottla}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
