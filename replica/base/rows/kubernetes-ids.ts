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
