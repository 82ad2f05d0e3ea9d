apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  server.properties: |
    controller.quorum.bootstrap.servers={{ include "ottla.firstPods" (dict "root" . "port" 9093) }}
    {{- include "ottla.properties" . | trim | nindent 4 }}
