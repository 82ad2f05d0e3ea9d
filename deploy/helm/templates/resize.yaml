{{- if .Values.replicas }}
{{- /*
A pod cannot tell a restart from its end. So the first Job empties the pods that will go, before Helm changes anything.
It uses no other object of the chart, because Argo CD also runs it before the first installation.
The second Job is for a cluster that did not answer then. An installation runs neither, so it never waits for a pod.
*/}}
{{- range $job, $hooks := dict "resize" "pre-upgrade,pre-rollback" "resize-after" "post-upgrade,post-rollback" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ottla.name" $ }}-{{ $job }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "ottla.labels" $ | nindent 8 }}
        app.kubernetes.io/component: resize
    spec:
      {{- include "ottla.pod" $ | nindent 6 }}
      restartPolicy: Never
      # The Job of an earlier upgrade must not go on beside this one.
      terminationGracePeriodSeconds: 1
      containers:
        - name: resize
          {{- include "ottla.container" $ | nindent 10 }}
          command:
            - bash
            - -ec
            - |
              {{- include "ottla.writeAdminProperties" $ | nindent 14 }}
              {{- $.Files.Get (printf "files/%s.sh" $job) | trim | nindent 14 }}
          env:
            - {name: REPLICAS, value: {{ quote $.Values.replicas }}}
            - {name: SERVERS, value: {{ include "ottla.firstPods" (dict "root" $ "port" 9092) | quote }}}
            - {name: STATEFUL_SET, value: {{ include "ottla.name" $ | quote }}}
            - {name: POD_DOMAIN, value: {{ include "ottla.domain" $ }}}
            - {name: CLUSTER_DOMAIN, value: {{ $.Values.clusterDomain }}}
            {{- if $.Values.scaleDown.fewerReplicas }}
            - {name: FEWER_REPLICAS, value: "true"}
            {{- end }}
          resources:
            requests: {cpu: 250m, memory: 32Mi}
            limits: {cpu: 500m, memory: 256Mi}
          volumeMounts: {{- include "ottla.volumeMounts" $ | nindent 12 }}
      volumes: {{- include "ottla.volumes" $ | nindent 8 }}
{{- end }}
{{- end }}
