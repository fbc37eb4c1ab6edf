/** Warns about a write that the Kubernetes source will revert, which could remove an access rule. */
import { isFromKubernetes, KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";

export function kubernetesWarnings(object: Parameters<typeof isFromKubernetes>[0]): string[] {
  return isFromKubernetes(object) ? [WARNING] : [];
}

const WARNING =
  `apps whose IDs start with ${KUBERNETES_PREFIX} belong to the Kubernetes source, which reverts changes to` +
  " them and to their hostnames and machines; change the Kubernetes objects or proxy.app_defaults instead";
