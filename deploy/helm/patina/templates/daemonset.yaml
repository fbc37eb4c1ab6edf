{{- $repository := required "Set image.repository to an image that is built from deploy/Dockerfile" .Values.image.repository }}
{{- $image := printf "%s:%s" $repository (toString (.Values.image.tag | default .Chart.AppVersion)) }}
{{- $key := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- $features := include "patina.features" . | fromYaml }}
{{- include "patina.requireDecisions" . }}
{{- $httpPort := include "patina.httpPort" . }}
{{- $ipv6 := $features.ipv6 }}
{{- $prometheus := $features.prometheus }}
{{- /* One edge writes all of a cluster's routes, which the default write rate limit would delay by minutes. */}}
{{- $env := dict
  "PATINA__REPLICA__BRAKE__ROWS_PER_SECOND_MIN" 2000
  "PATINA__REPLICA__BRAKE__ROWS_PER_SECOND_MAX" 2000
  "PATINA__SOURCES__KUBERNETES__LEASE" $key
  "PATINA__SOURCES__KUBERNETES__CA_SECRET_NAME" (printf "%s-ca" $key)
  "PATINA__SOURCES__KUBERNETES__SERVICE" $key
  "PATINA__SOURCES__KUBERNETES__CONTROLLER_NAME" .Values.controllerName
  "PATINA__SOURCES__KUBERNETES__GATEWAY_API" .Values.gatewayApi
  "PATINA__SOURCES__KUBERNETES__NGINX_ANNOTATIONS" $features.nginxAnnotations
  "PATINA__SOURCES__KUBERNETES__BODY_BYTES_MAX" (int64 .Values.bodyBytesMax)
}}
{{- range $name, $value := pick .Values "domains" "addresses" "addressPool" "externalNetworks" "authDestinations" "externalNames" "defaultCertificate" "sharedHosts" "defaultAnnotations" "ignoredAnnotations" }}
{{- if $value }}{{ $_ := set $env (printf "PATINA__SOURCES__KUBERNETES__%s" (snakecase $name | upper)) $value }}{{ end }}
{{- end }}
{{- range $name, $port := .Values.service.ports }}
{{- if $port }}{{ $_ := set $env (printf "PATINA__SOURCES__KUBERNETES__%s_PORT" (upper $name)) $port }}{{ end }}
{{- end }}
{{- if not (or $features.protectApi $features.hasOwnToken) }}{{ $_ := set $env "PATINA__API__AUTHZ__REQUIRED" false }}{{ end }}
{{- if .Values.sslPassthrough }}{{ $_ := set $env "PATINA__PROXY__TCP__SNI" true }}{{ end }}
{{- /* Patina reads a memory limit from its cgroup. Without one, it would size itself for the entire node. */}}
{{- $resources := .Values.resources | default dict }}
{{- $request := dig "memory" "" ($resources.requests | default dict) }}
{{- if and $request (not (dig "memory" "" ($resources.limits | default dict))) }}
{{- $_ := set $env "PATINA__PROXY__MEMORY_BUDGET_BYTES" (include "patina.bytes" $request | int64 | max 1073741824) }}
{{- end }}
{{- range $name, $value := .Values.env }}{{ $_ := set $env $name $value }}{{ end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  annotations: {{ include "patina.strings" .Values.annotations }}
  labels: {{ include "patina.strings" .Values.labels }}
spec:
  {{- with .Values.updateStrategy }}
  updateStrategy: {{ toJson . }}
  {{- end }}
  # A restarted edge becomes ready with its saved routes, so give it time to catch up with its peers.
  minReadySeconds: 30
  selector:
    {{- $labels := dict "app.kubernetes.io/name" "patina" "app.kubernetes.io/instance" .Release.Name }}
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ include "patina.strings" (merge $labels (.Values.podLabels | default dict)) }}
      {{- $scraping := ternary (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090") dict $prometheus }}
      annotations: {{ include "patina.strings" (mergeOverwrite $scraping (.Values.podAnnotations | default dict)) }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      # An edge's certificates name its IP address, and the edges of other clusters connect to it.
      hostNetwork: true
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      # The pause before stopping, and then proxy.drain_timeout_ms.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # The kubelet creates a host directory as root.
        - name: permissions
          image: {{ $image | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          command: [chown, "10001:10001", /var/lib/patina]
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN]}
          volumeMounts: &mounts
            - {name: data, mountPath: /var/lib/patina}
            - {name: tmp, mountPath: /tmp}
        - name: join
          image: {{ $image | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          workingDir: /var/lib/patina
          command:
            - sh
            - -ec
            - |
              name=$REGION-$NODE_NAME
              # Patina's node names have at most 63 characters.
              [ ${#name} -le 63 ] || name=$(printf %.50s-%.12s "$name" "$(echo "$name" | sha256sum)")
              any=0.0.0.0
              {{- if $ipv6 }}
              # A kernel without IPv6 lacks this file.
              [ ! -e /proc/net/if_inet6 ] || any='[::]'
              {{- end }}
              exec patina join-kubernetes --region "$REGION" --name "$name" --addr "$NODE_IP" --set \
                "proxy.http=$any:{{ $httpPort }}" \
                "proxy.tls.addr=$any:{{ int .Values.hostPorts.https }}" \
                "telemetry.prometheus.addr={{ ternary "$any" "127.0.0.1" $prometheus }}:9090"
          env:
            - {name: REGION, value: {{ required "Set region to the name of this cluster's region" .Values.region | quote }}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- if and $features.protectApi (not $features.hasOwnToken) }}
            - {name: API_TOKEN_SECRET, value: {{ printf "%s-api" $key | quote }}}
            {{- end }}
            - name: JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ .Values.joinTokenSecret }}, key: token, optional: true}
            {{- range $name, $value := $env }}
            {{- if hasPrefix "PATINA__SOURCES__KUBERNETES__" $name }}
            - name: {{ $name }}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
            {{- end }}
          securityContext: {{- toYaml $security | nindent 12 }}
          volumeMounts: *mounts
      containers:
        - name: patina
          image: {{ $image | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          workingDir: /var/lib/patina
          args: [run, --config, patina.toml]
          env:
            {{- range $name, $value := $env }}
            - name: {{ $name }}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
            {{- with .Values.apiTokenSecret | default (ternary (printf "%s-api" .Release.Name) "" (and $features.protectApi (not $features.hasOwnToken))) }}
            - name: PATINA__API__AUTHZ__BEARER
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: token}
            {{- end }}
          ports:
            {{- if $prometheus }}
            - {name: metrics, containerPort: 9090}
            {{- end }}
            - {name: http, containerPort: {{ $httpPort }}}
            - {name: https, containerPort: {{ .Values.hostPorts.https }}}
          # There is no liveness probe, because Patina's supervisor restarts an edge that stalls.
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 9090, path: /readyz}
            periodSeconds: 2
          lifecycle:
            # Gives the load balancer time to stop sending new connections.
            preStop:
              sleep: {seconds: 10}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml $security | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/patina}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: data
          hostPath: {path: {{ .Values.dataDirectory | quote }}, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
