/**
 * The definition of a health check, as given in a machine's document and run by the `patina agent`
 * process on its host.
 */

export const CHECK_TYPES = ["http", "tcp", "grpc"] as const;

export interface CheckDefinition {
  readonly type: (typeof CHECK_TYPES)[number];
  /** Port to check on the machine, or null to use the service's port. */
  readonly port: number | null;
  /** Whether to use TLS, or null to follow the service's protocol. */
  readonly tls: boolean | null;
  /** Request method. This, `path` and `headers` apply only to HTTP checks. */
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  /** Service name for a gRPC health check. An empty string checks the server as a whole. */
  readonly grpcService: string;
  readonly intervalMs: number;
  readonly timeoutMs: number;
  /** Grace period after the machine starts, during which failures are ignored. */
  readonly graceMs: number;
  /** Number of consecutive successes after which a critical check becomes passing. */
  readonly successes: number;
  /** Number of consecutive failures after which a passing check becomes critical. */
  readonly failures: number;
}

/**
 * The TCP check that autostart (starting machines on demand) uses to probe a port. Autostart
 * applies its own shorter timeout to each step.
 */
export const PORT_CHECK: CheckDefinition = {
  type: "tcp",
  port: null,
  tls: null,
  method: "",
  path: "",
  headers: {},
  grpcService: "",
  intervalMs: 0,
  timeoutMs: 10_000,
  graceMs: 0,
  successes: 1,
  failures: 1,
};
