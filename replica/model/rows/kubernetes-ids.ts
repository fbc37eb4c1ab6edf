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
