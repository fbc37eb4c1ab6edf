/** The SQL tables that routing needs, with their key columns. */
export const ROUTING_TABLES: Readonly<Record<string, readonly string[]>> = {
  nodes: ["id"],
  apps: ["id"],
  hostnames: ["hostname"],
  machines: ["id"],
  services: ["machine_id", "name"],
  checks: ["machine_id", "service", "name"],
};

/**
 * The order in which all rows of those tables are loaded. With its checks and services in place, a machine
 * is never a candidate by mistake, and its app's candidates are built only once.
 */
export const LOAD_ORDER: readonly string[] = [
  "nodes",
  "apps",
  "hostnames",
  "checks",
  "services",
  "machines",
];

/** The columns of the large tables that the routing table reads, besides their keys. */
export const LOADED_COLUMNS: Readonly<Record<string, readonly string[]>> = {
  apps: ["default_service", "settings"],
  hostnames: ["app_id", "service"],
  machines: ["app_id", "node_id", "region", "state", "updated_at"],
  services: ["address", "protocol", "soft_limit", "hard_limit"],
  checks: ["status"],
};

/** The SQL tables in which a change can take something out of service. */
export const DOWN_TABLES: readonly string[] = [
  "apps",
  "hostnames",
  "machines",
  "services",
  "checks",
];
