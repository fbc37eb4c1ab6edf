/** Describes what the other Ingresses for a host mean for one of them. See `ingress-hosts.ts`. */
import type { PathFacts } from "./nginx-locations.ts";
import type { HeaderDirective } from "./nginx-snippets.ts";

export interface HostFacts extends HostProtections {
  /** `listed` if a `tls` entry names the host, and `implied` if nginx would give it a certificate anyway. */
  readonly tls: "listed" | "implied" | "none";
  /** No path matches all requests, and this is the oldest Ingress, whose redirect applies to the rest. */
  readonly ownsRest: boolean;
  /** There is one entry for each of the Ingress's paths in `pathsByHost`. */
  readonly paths: readonly PathFacts[];
}

export interface HostProtections {
  /** The reason why the Ingress must not forward any request for the host. */
  readonly obstacle: string | undefined;
  /** A rule of the app setting `client_certificates`. */
  readonly certificateRule: CertificateRule | undefined;
  /** An Ingress for the host names a CA for clients, even if it does not verify them. */
  readonly hasClientCa: boolean;
  /** The app setting `upstream_tls`, if the pods use TLS and must be verified. */
  readonly upstreamTls: object | undefined;
  /** The directives of the namespace's `server-snippet`. */
  readonly directives: readonly HeaderDirective[];
  /** The name of the Ingress whose path `/` receives the host's TLS connections. */
  readonly passthrough: string | undefined;
}

export interface CertificateRule {
  readonly ca: string;
  readonly optional: boolean;
  readonly error_url?: string;
}
