{{- /* The values that are on for a new installation, with the IngressClass's annotations that record them. */}}
{{- define "patina.featureAnnotations" -}}
nginxAnnotations: patina.internal/nginx-annotations
ipv6: patina.internal/ipv6
prometheus: patina.internal/prometheus
protectApi: patina.internal/protect-api
{{- end -}}

{{- /* Returns those values and `hasOwnToken` as YAML. Unless one is set, an upgrade keeps what the IngressClass records. */}}
{{- define "patina.features" -}}
{{- $class := lookup "networking.k8s.io/v1" "IngressClass" "" .Values.className }}
{{- $running := include "patina.runningVariables" . | fromYaml }}
{{- range $name, $annotation := include "patina.featureAnnotations" . | fromYaml }}
{{- $value := index $.Values $name }}
{{- $default := or $.Release.IsInstall (eq (dig "metadata" "annotations" $annotation "" $class) "true") }}
{{- /* Version 0.8 also recorded an open API that the operator had not chosen. */}}
{{- if eq $name "protectApi" }}{{ $default = ne (get $running "PATINA__API__AUTHZ__REQUIRED") "false" }}{{ end }}
{{ $name }}: {{ ternary $value $default (kindIs "bool" $value) }}
{{- end }}
hasOwnToken: {{ or (not (empty .Values.apiTokenSecret)) (keys (.Values.env | default dict) | join " " | contains "API__AUTHZ") }}
{{- end -}}

{{- /* Returns the environment of the running edges as a map in YAML. A variable from a Secret has an empty value. */}}
{{- define "patina.runningVariables" -}}
{{- $variables := dict }}
{{- range lookup "apps/v1" "DaemonSet" .Release.Namespace .Release.Name | dig "spec" "template" "spec" "containers" list }}
{{- range .env }}{{ $_ := set $variables .name (.value | default "") }}{{ end }}
{{- end }}
{{- toYaml $variables }}
{{- end -}}

{{- /* Returns the edges' HTTP port. An upgrade keeps it, because firewalls and load balancers may name it. */}}
{{- define "patina.httpPort" -}}
{{- $port := 8880 }}
{{- range lookup "apps/v1" "DaemonSet" .Release.Namespace .Release.Name | dig "spec" "template" "spec" "containers" list }}
{{- range .ports }}{{ if eq (.name | default "") "http" }}{{ $port = .containerPort }}{{ end }}{{ end }}
{{- end }}
{{- .Values.hostPorts.http | default $port | int }}
{{- end -}}
