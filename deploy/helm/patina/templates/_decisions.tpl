{{- /* Stops an upgrade from 0.8 or earlier if a new default could cut off clients, and the values do not decide. */}}
{{- define "patina.requireDecisions" -}}
{{- $class := lookup "networking.k8s.io/v1" "IngressClass" "" .Values.className }}
{{- $hasSafeDefaults := dig "metadata" "annotations" "patina.internal/safe-defaults" "" $class }}
{{- $running := include "patina.runningVariables" . | fromYaml | keys | join " " }}
{{- $wanted := keys (.Values.env | default dict) | join " " }}
{{- $features := include "patina.features" . | fromYaml }}
{{- $decisions := list }}
{{- if and $running (not (or (contains "API__AUTHZ" $running) $features.hasOwnToken (kindIs "bool" .Values.protectApi))) }}
{{- $decisions = append $decisions (printf "The edges' API has no token. Set protectApi=true, and give its clients the token in the Secret %s-api. Or set protectApi=false, which lets every pod on an edge's host network change all routes." .Release.Name) }}
{{- end }}
{{- /* The chart cannot read the published services, so it relies on the listeners that the operator has added. */}}
{{- if and $running (not $hasSafeDefaults) (contains "PROXY__TCP" $wanted) (not (contains "TCP_CONNECT_AS" $wanted)) }}
{{- $decisions = append $decisions "Connections to TCP services on an edge's loopback come from 127.0.0.1. Set env.PATINA__LOCAL_SERVICES__TCP_CONNECT_AS=remote if there are none, or once they accept logins from 127.64.0.1. Or set it to local, which lets their visitors pass as local users." }}
{{- end }}
{{- if $decisions }}{{ fail (prepend $decisions "Not upgraded, because a new default could cut off clients." | join "\n") }}{{ end }}
{{- end -}}
