apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .Values.className }}
  annotations:
    {{- $features := include "patina.features" . | fromYaml }}
    {{- range $name, $annotation := include "patina.featureAnnotations" . | fromYaml }}
    {{ $annotation }}: {{ get $features $name | quote }}
    {{- end }}
    patina.internal/safe-defaults: "true"
    {{- if .Values.defaultClass }}
    ingressclass.kubernetes.io/is-default-class: "true"
    {{- end }}
spec:
  controller: {{ .Values.controllerName | quote }}
{{- if .Values.gatewayApi }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .Values.className }}
spec:
  controllerName: {{ .Values.controllerName | quote }}
{{- end }}
