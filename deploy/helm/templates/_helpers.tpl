{{/* Short enough for the longest suffix, "-999-external". */}}
{{- define "ottla.name" -}}
{{- $name := contains "ottla" .Release.Name | ternary .Release.Name (printf "%s-ottla" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of the nodes' pods. The Job's pod must not have all of them. */}}
{{- define "ottla.selector" -}}
{{ include "ottla.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The name of the headless Service, which ends each pod's name. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The name and the protocol of the listener on port 9092. */}}
{{- define "ottla.listener" -}}
{{ empty .Values.auth.tokenSecret | ternary "PLAINTEXT" "SASL_SSL" }}
{{- end }}

{{/* Not random, because Argo CD and Flux render the chart again and again. */}}
{{- define "ottla.clusterId" -}}
{{- $derived := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 16 | b64enc | trimSuffix "==" -}}
{{- .Values.clusterId | default $derived -}}
{{- end }}

{{/* The addresses of up to three pods. Takes `root` and `port`. */}}
{{- define "ottla.firstPods" -}}
{{- range $ordinal := until (min .root.Values.replicas 3 | max 1 | int) -}}
{{ if $ordinal }},{{ end }}{{ include "ottla.name" $.root }}-{{ $ordinal }}.{{ include "ottla.domain" $.root }}:{{ $.port }}
{{- end -}}
{{- end }}

{{/* What the nodes' pods and the Job's pod share. */}}
{{- define "ottla.pod" -}}
automountServiceAccountToken: false
{{- /* The variables for a Service named kafka would look like settings. */}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "ottla.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- define "ottla.volumes" -}}
- name: tmp
  emptyDir: {}
{{- with .Values.auth.tokenSecret }}
- name: token
  secret:
    secretName: {{ quote . }}
    items: [{key: token, path: token}]
{{- end }}
{{- end }}

{{- define "ottla.volumeMounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.auth.tokenSecret }}
- {name: token, mountPath: /etc/ottla-token, readOnly: true}
{{- end }}
{{- end }}

{{/* A shell command that writes the file for --command-config. */}}
{{- define "ottla.writeAdminProperties" -}}
{{- if .Values.auth.tokenSecret -}}
ottla token --client-properties /etc/ottla-token/token >/tmp/admin.properties
{{- else -}}
touch /tmp/admin.properties
{{- end -}}
{{- end }}
