{{/* The settings whose change restarts the pods. Nothing here may depend on `replicas`. */}}
{{- define "ottla.properties" -}}
{{- $listener := include "ottla.listener" . -}}
{{- $listeners := list (printf "%s://:9092" $listener) "CONTROLLER://:9093" "FORWARD://127.0.0.1:9094" -}}
{{- if .Values.external.enabled -}}
  {{- $listeners = append $listeners "EXTERNAL://:9095" -}}
{{- end -}}

{{- $own := dict
  "process.roles" "broker,controller"
  "listeners" (join "," $listeners)
  "controller.listener.names" "CONTROLLER"
  "inter.broker.listener.name" $listener
  "log.dirs" "/var/lib/kafka/data"
  "metrics.address" ":9404"
-}}
{{- if not .Values.auth.tokenSecret -}}
  {{- $_ := set $own "listener.security.protocol.map" "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FORWARD:PLAINTEXT,EXTERNAL:PLAINTEXT" -}}
{{- end -}}
{{- range $key, $value := pick .Values.bucket "url" "region" "endpoint" -}}
  {{- if $value -}}
    {{- $_ := set $own (printf "ottla.bucket.%s" $key) $value -}}
  {{- end -}}
{{- end -}}

{{- $reserved := list "node.id" "broker.id" "log.dir" "metadata.log.dir" "advertised.listeners"
  "listener.security.protocol.map" "controller.quorum.voters" "controller.quorum.bootstrap.servers"
-}}
{{- range $key, $value := .Values.config -}}
  {{- if or (hasKey $own $key) (has $key $reserved) -}}
    {{- fail (printf "the chart chooses %s: remove it from config" $key) -}}
  {{- end -}}
{{- end -}}

{{- /* Clients bootstrap through the Service, so its names must be in each node's certificate. */ -}}
{{- $service := printf "%s.%s" (include "ottla.name" .) .Release.Namespace -}}
{{- $names := list (include "ottla.name" .) $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) -}}
{{- $_ := set $own "ottla.http.host.names" (get .Values.config "ottla.http.host.names" | append $names | compact | join ",") -}}

{{- /* toJson keeps a large number from becoming 1e+09. */ -}}
{{- range $key, $value := merge $own .Values.config }}
{{ $key }}={{ kindIs "string" $value | ternary (toString $value) (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end -}}
{{- end }}
