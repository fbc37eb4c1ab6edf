/** Builds the Kubernetes objects that the scenarios and the benchmark create in the namespace `default`. */

export const GATEWAYS = "/apis/gateway.networking.k8s.io/v1/namespaces/default/gateways";
export const ROUTES = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";
export const SERVICES = "/api/v1/namespaces/default/services";
export const SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
export const DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments";

const apiVersion = "gateway.networking.k8s.io/v1";

/** Returns the Gateway `main`, with an HTTP listener and any others. */
export function gateway(...listeners: readonly object[]): object {
  const all = [{ name: "http", protocol: "HTTP", port: 80 }, ...listeners];
  return {
    apiVersion,
    kind: "Gateway",
    metadata: { name: "main" },
    spec: { gatewayClassName: "patina", listeners: all },
  };
}

export function route(
  name: string,
  { host, service, path = "/" }: { host: string; service: string; path?: string },
): object {
  const rules = [
    { matches: [{ path: { value: path } }], backendRefs: [{ name: service, port: 80 }] },
  ];
  const spec = { parentRefs: [{ name: "main" }], hostnames: [host], rules };
  return { apiVersion, kind: "HTTPRoute", metadata: { name }, spec };
}

export function ingress(name: string, target: { host: string; service: string }): object {
  const backend = { service: { name: target.service, port: { number: 80 } } };
  const rules = [
    { host: target.host, http: { paths: [{ path: "/", pathType: "Prefix", backend }] } },
  ];
  return { metadata: { name }, spec: { ingressClassName: "patina", rules } };
}

export function service(name: string, selector?: object): object {
  return { metadata: { name }, spec: { selector, ports: [{ port: 80, targetPort: 3000 }] } };
}

/** The pods respond with `label` in the field `service`. */
export function deployment(name: string, replicas: number, label: string): object {
  const strategy = { rollingUpdate: { maxUnavailable: 0, maxSurge: 1 } };
  const spec = {
    replicas,
    strategy,
    selector: { matchLabels: { app: name } },
    template: podTemplate(name, label),
  };
  return { metadata: { name }, spec };
}

export function podTemplate(name: string, label: string): object {
  const container = {
    name: "echo",
    image: "echo-basic",
    env: [{ name: "SERVICE_NAME", value: label }],
  };
  return { metadata: { labels: { app: name } }, spec: { containers: [container] } };
}
