/** Identifies the objects that the Kubernetes source manages, on whichever host holds its Lease. */

/** The start of the ID of every app and machine of the source. */
export const KUBERNETES_PREFIX = "k8s:";

/** Returns true for an app with the prefix, and for the machines and hostnames of such an app. */
export function isFromKubernetes(object: {
  readonly id: string;
  readonly appId?: string;
}): boolean {
  return (object.appId ?? object.id).startsWith(KUBERNETES_PREFIX);
}

/** The suffix of the names under which default certificates are stored. It cannot exist in DNS (RFC 2606). */
export const DEFAULT_CERTIFICATE_SUFFIX = ".default-certificate.invalid";

export function defaultCertificateName(region: string): string {
  return region.toLowerCase() + DEFAULT_CERTIFICATE_SUFFIX;
}

/**
 * The name of the last rule that the Kubernetes source writes for a hostname. The Gateway API and Ingresses
 * require exact case, and their error rules only stand in for routes that cannot be served. A name marks these
 * apps because edges of 0.8 would deny all requests for a rule with a new field.
 */
export const KUBERNETES_FALLBACK = "k8s:not-found";
