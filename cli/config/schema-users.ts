/** Collects the values that `lazy-schemas.ts` loads. */
export { sitesSection } from "#proxy/config/sites-section.ts";
export { globalReplicaConfig } from "#proxy/process/replicas/global-replica-config.ts";
export { checkpointsSection } from "#replica/config.ts";
export { planReload } from "./config-changes.ts";
export { loadConfig, stateFolderOf } from "./config-file.ts";
