# See docs/guides/kubernetes.md.

image:
  # Required. Build the image from deploy/Dockerfile, and push it to your registry.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: ""
  pullSecrets: []

# Required. Each Kubernetes cluster needs its own Patina region.
region: ""
# The Secret whose key `token` holds a join token, for a further region or a signer outside the cluster. Create
# it before you install the chart. Without it, the edges create a Patina cluster and the Secret RELEASE-ca.
joinTokenSecret: patina-join

# The nodes that run an edge.
nodeSelector:
  patina-edge: "true"
tolerations: []
affinity: {}
priorityClassName: ""
updateStrategy: {}
# Metadata of the DaemonSet, its pods and their ServiceAccount.
annotations: {}
labels: {}
podAnnotations: {}
podLabels: {}
serviceAccount:
  annotations: {}
# Further volumes, and their mounts in the edge's container.
extraVolumes: []
extraVolumeMounts: []
# The directory on each node that holds the edge's config, keys and database.
dataDirectory: /var/lib/patina
# Each edge sizes its threads, connections and cache for the memory limit. Without one, it uses the request,
# but at least 1 GiB.
resources:
  requests:
    cpu: 500m
    memory: 512Mi

# The edges' ports on their nodes. They run without root, so these must be above 1023.
hostPorts:
  # If it is unset, a new installation uses `http: 8880`, and an upgrade keeps its port. Avoid 8080, which
  # NodeLocal DNSCache uses.
  http: null
  https: 8443
# The Service that forwards ports 80 and 443 to the edges.
service:
  type: LoadBalancer
  annotations: {}
  labels: {}
  loadBalancerSourceRanges: []
  loadBalancerIP: ""
  loadBalancerClass: ""
  allocateLoadBalancerNodePorts: null
  # `Cluster` hides the clients' addresses from the edges.
  externalTrafficPolicy: Local
  healthCheckNodePort: null
  externalIPs: []
  clusterIP: ""
  sessionAffinity: ""
  # Defaults to PreferDualStack with `ipv6`.
  ipFamilyPolicy: ""
  ipFamilies: []
  # Each of these three has the keys `http` and `https`. For a load balancer that terminates TLS, set
  # `targetPorts.https` to `http`.
  ports: {}
  targetPorts: {}
  nodePorts: {}

# The name of the GatewayClass and the IngressClass.
className: patina
# Also serves the Ingresses that name no class.
defaultClass: false
# The controller name in both classes. Kubernetes does not let it change later. A second installation in
# the same cluster needs its own class name, controller name, nodes and region.
controllerName: patina.internal/controller
# Set it to false if the Gateway API's definitions are not installed.
gatewayApi: true

# Each of the next three values is true for a new installation if it is unset, and an upgrade does not change it.
# Translates ingress-nginx's annotations, and redirects hosts with TLS to HTTPS. See
# docs/reference/ingress-annotations.md.
nginxAnnotations: null
# Also accepts IPv6 clients, on the nodes whose kernels have IPv6.
ipv6: null
# Serves metrics on port 9090 of all of a node's addresses, without authentication, and annotates the pods.
prometheus: null

# Unless this is false, each edge's API requires the token in the Secret RELEASE-api, which the first edge
# generates. An upgrade does not change it.
protectApi: null
# Your own Secret, whose key `token` is required instead.
apiTokenSecret: ""

# Keys of [sources.kubernetes]. See docs/reference/config.md.
domains: []
addresses: []
addressPool: []
externalNetworks: []
authDestinations: []
bodyBytesMax: 0
externalNames: []
defaultCertificate: ""
sharedHosts: {}
defaultAnnotations: {}
ignoredAnnotations: []
# Enables the annotation ssl-passthrough, by setting proxy.tcp.sni.
sslPassthrough: false

# Further config keys as environment variables, such as PATINA__PROXY__THREADS: 2.
env: {}
