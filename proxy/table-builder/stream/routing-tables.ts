/** The SQL tables that routing needs, with their key columns. */
export const ROUTING_TABLES: Readonly<Record<string, readonly string[]>> = {
  nodes: ["id"],
  apps: ["id"],
  hostnames: ["hostname"],
  machines: ["id"],
  services: ["machine_id", "name"],
  checks: ["machine_id", "service", "name"],
};

/** The SQL tables in which a change can take something out of service. */
export const DOWN_TABLES: readonly string[] = [
  "apps",
  "hostnames",
  "machines",
  "services",
  "checks",
];
