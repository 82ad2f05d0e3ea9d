{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- if not (or .Values.auth.tokenSecret $external.allowUnauthenticated) }}
  {{- fail "external.enabled would open the cluster to whoever reaches it: set auth.tokenSecret, or external.allowUnauthenticated=true" }}
{{- end }}
{{- if and (eq $external.type "LoadBalancer") (not (contains "{ordinal}" $external.host)) }}
  {{- fail "each load balancer needs a name of its own: set external.host to a pattern such as ottla-{ordinal}.example.com" }}
{{- end }}
{{- range $ordinal := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" $ }}-{{ $ordinal }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "{ordinal}" (toString $ordinal) }}
  {{- end }}
spec:
  type: {{ $external.type }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "ottla.name" $ }}-{{ $ordinal }}
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - name: kafka
      port: {{ $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
