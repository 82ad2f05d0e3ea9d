{{- $external := .Values.external -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "ottla.name" . }}-headless
  replicas: {{ .Values.replicas }}
  # No pod is ready without a quorum. Updates still restart one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
  # Nothing in here depends on `replicas`, so scaling restarts no pod.
  template:
    metadata:
      labels: {{- merge (include "ottla.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "ottla.properties" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      serviceAccountName: {{ include "ottla.name" . }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.restartWaitSeconds 60 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "ottla.selector" . | nindent 20 }}
        {{- end }}
      {{- if .Values.zones.label }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ .Values.zones.label }}
          whenUnsatisfiable: {{ .Values.zones.required | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "ottla.selector" . | nindent 14 }}
      {{- end }}
      containers:
        - name: ottla
          {{- include "ottla.container" . | nindent 10 }}
          command:
            - bash
            - -ec
            - |
              {{- include "ottla.writeAdminProperties" . | nindent 14 }}
              {{- .Files.Get "files/start.sh" | trim | nindent 14 }}
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    {{- .Files.Get "files/before-stop.sh" | trim | nindent 20 }}
          env:
            - {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_DOMAIN, value: {{ include "ottla.domain" . }}}
            - {name: LISTENER, value: {{ include "ottla.listener" . }}}
            - {name: RESTART_WAIT_SECONDS, value: {{ .Values.restartWaitSeconds | int | quote }}}
            {{- with .Values.zones.label }}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}}}
            {{- end }}
            {{- if .Values.auth.tokenSecret }}
            - {name: OTTLA_TOKEN, value: /etc/ottla-token/token}
            {{- end }}
            {{- if $external.enabled }}
            {{- if $external.host }}
            - {name: EXTERNAL_HOST, value: {{ quote $external.host }}}
            {{- else }}
            - {name: EXTERNAL_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- end }}
            {{- if eq $external.type "NodePort" }}
            - {name: FIRST_NODE_PORT, value: {{ quote $external.firstNodePort }}}
            {{- else }}
            - {name: EXTERNAL_PORT, value: {{ quote $external.port }}}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.bucket.credentialsSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            # Not "kafka": the Service of deploy/kubernetes/cluster.yaml would send its clients here.
            - {name: clients, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9404}
            {{- if $external.enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
          # A node that recovers its log or waits for the quorum is healthy, but not ready.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # After a restart, it fails until the node's replicas are back in the ISR. A rollout waits for that.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: config, mountPath: /etc/ottla, readOnly: true}
            {{- include "ottla.volumeMounts" . | nindent 12 }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "ottla.name" . }}}
        {{- include "ottla.volumes" . | nindent 8 }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
