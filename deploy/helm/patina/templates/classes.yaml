apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .Values.className }}
spec:
  controller: patina.dev/controller
{{- if .Values.gatewayApi }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .Values.className }}
spec:
  controllerName: patina.dev/controller
{{- end }}
