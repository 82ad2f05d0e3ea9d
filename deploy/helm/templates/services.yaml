apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.selector" . | nindent 4 }}
  # A broker with a full disk is not ready, but clients must reach it to read records and delete topics.
  publishNotReadyAddresses: true
  ports:
    - {name: kafka, port: 9092, targetPort: 9092}
---
# Gives each pod a stable name, even while it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "ottla.selector" . | nindent 4 }}
  publishNotReadyAddresses: true
  ports:
    - {name: kafka, port: 9092, targetPort: 9092}
    - {name: controller, port: 9093, targetPort: controller}
