/** Schema of the `[sources.kubernetes]` section. */
import { isIP } from "node:net";
import { z } from "zod";
import { path } from "#replica/config-fields.ts";
import { network } from "./proxy-section.ts";

const NAME = /^[a-z0-9](?:[a-z0-9.-]{0,251}[a-z0-9])?$/;
const HOST = /^(?:\*\.)?[a-z0-9](?:[a-z0-9.-]{0,251}[a-z0-9])?$/;
const annotation = z.string().regex(/^[a-z0-9-]+$/, "an annotation's name without its prefix");
const objectKey = z.string().regex(/^[a-z0-9-]+\/[a-z0-9.-]+$/, "NAMESPACE/NAME");
const port = z.int().min(1, "a port").max(65_535, "a port");

export const kubernetesSection = z.strictObject({
  lease: objectKey
    .default("patina/patina")
    .describe(
      "`NAMESPACE/NAME` of the Lease that elects the host that publishes. Kubernetes is read only if" +
        " the section `[sources.kubernetes]` is present. See docs/guides/kubernetes.md.",
    ),
  ca_secret_name: objectKey
    .optional()
    .describe(
      "`NAMESPACE/NAME` of the Secret in which a signer keeps the keys, removals and revocations of" +
        " `signer.ca_dir`. It needs a cluster per region.",
    ),
  url: z
    .string()
    .refine(isApiUrl, "an https URL, or an http URL with a loopback address")
    .optional()
    .describe("URL of the API server. If unset, the host uses its pod's API server, token and CA."),
  token_file: path
    .optional()
    .describe("File with the bearer token, which is read for every request."),
  ca_file: path.optional().describe("File with the CA certificates of the API server."),
  controller_name: z
    .string()
    .regex(/^[a-z0-9.-]+\/[\w./-]+$/, "DOMAIN/PATH")
    .default("patina.internal/controller")
    .describe(
      "The controller name in the GatewayClasses and IngressClasses that this host serves. It must" +
        " have a domain, so the default uses one that is reserved for private use.",
    ),
  gateway_api: z
    .boolean()
    .default(true)
    .describe("Reads the Gateway API's objects. Disable it in a cluster that has only Ingresses."),
  domains: z
    .array(z.string().regex(NAME, "a domain in lower case, without a wildcard"))
    .min(1, "at least one domain; omit the key to allow every hostname")
    .optional()
    .describe(
      "Domains in which the cluster may claim hostnames and certificates, including their subdomains." +
        " If unset, it may claim any hostname, and the catch-all.",
    ),
  http_port: port
    .default(80)
    .describe("Port on which clients reach `proxy.http`. HTTP listeners must name it."),
  https_port: port
    .default(443)
    .describe("Port on which clients reach `proxy.tls.addr`. HTTPS listeners must name it."),
  service: objectKey
    .optional()
    .describe(
      "`NAMESPACE/NAME` of the edges' Service, whose load balancer's addresses appear in statuses.",
    ),
  addresses: z
    .array(
      z
        .string()
        .refine((text) => isIP(text) !== 0 || NAME.test(text), "an IP address or a hostname"),
    )
    .optional()
    .describe(
      "Addresses for statuses while `service` has none. Without both keys, statuses show" +
        " `sources.host_address`.",
    ),
  address_pool: z
    .array(z.string().refine((text) => isIP(text) !== 0, "an IP address"))
    .refine((all) => new Set(all).size === all.length, "different addresses")
    .default([])
    .describe(
      "IP addresses on which every edge receives connections. Ingresses get the first, and each" +
        " Gateway gets another. If empty, all of them share the edges' addresses.",
    ),
  external_networks: z
    .array(network)
    .default([])
    .describe(
      "Networks outside the cluster that any namespace may list in an EndpointSlice. Other" +
        " endpoints must be pods of the Service's namespace.",
    ),
  nginx_annotations: z
    .boolean()
    .default(false)
    .describe(
      "Translates ingress-nginx's annotations, and redirects the hosts in an Ingress's `tls` to HTTPS." +
        " Annotations for TLS and access apply even without it. See docs/reference/ingress-annotations.md.",
    ),
  body_bytes_max: z
    .int()
    .min(0, "0 or more")
    .default(0)
    .describe(
      "Largest request body in bytes that a namespace may allow for its routes. 0 means no ceiling.",
    ),
  auth_destinations: z
    .array(
      z.string().refine(isOrigin, 'an origin without a path, such as "https://sso.example.com"'),
    )
    .default([])
    .describe(
      "Origins to which any namespace may send auth checks, with Services as `http://NAME.NAMESPACE.svc`." +
        " Other checks must go to a Service of the" +
        " same namespace, or to one that a ReferenceGrant permits.",
    ),
  external_names: z
    .array(z.string().regex(HOST, "a hostname or *.DOMAIN, in lower case"))
    .default([])
    .describe(
      "Hostnames and wildcards to which any namespace's Ingresses may lead through an ExternalName" +
        " Service. Write a Service as `NAME.NAMESPACE.svc`.",
    ),
  default_certificate: objectKey
    .optional()
    .describe(
      "`NAMESPACE/NAME` of the TLS Secret for server names that have no other certificate. Set it on" +
        " every edge of the cluster.",
    ),
  shared_hosts: z
    .record(
      z.string().refine((text) => text === "_" || HOST.test(text), 'a hostname, *.DOMAIN or "_"'),
      z.array(z.string().regex(/^(?:\*|[a-z0-9-]+)$/, 'a namespace, or "*" for all')),
    )
    .default({})
    .describe(
      "The namespaces whose Ingresses may share a host, by hostname or wildcard. The key `_` stands" +
        " for rules without a host, and the namespace `*` for all.",
    ),
  default_annotations: z
    .record(annotation, z.union([z.string(), z.number(), z.boolean()]))
    .default({})
    .describe(
      "ingress-nginx's annotations, without their prefix, for the Ingresses that do not set them.",
    ),
  ignored_annotations: z
    .array(annotation)
    .default([])
    .describe(
      "ingress-nginx's annotations, without their prefix, that are ignored even if they restrict access.",
    ),
});

export type KubernetesConfig = z.infer<typeof kubernetesSection>;

function isOrigin(text: string): boolean {
  return /^https?:\/\/[\w.:[\]-]+\/?$/.test(text) && URL.canParse(text);
}

/** Plain HTTP would expose the token and the Secrets, so it is allowed only for `kubectl proxy`. */
function isApiUrl(text: string): boolean {
  const url = URL.parse(text);
  if (url?.protocol === "http:")
    return /^(?:127(?:\.\d+){3}|\[::1\]|localhost)$/.test(url.hostname);
  return url?.protocol === "https:";
}
