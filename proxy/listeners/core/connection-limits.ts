/**
 * Derives connection limits from the host's open file limit. A flood of clients must not use up the
 * file descriptors that the log, health port, database and replica need.
 *
 * A proxied request uses two, one for the client and one for the machine. The upstream
 * limit is therefore at least the client limit, and idle pooled connections are closed to make
 * space (`upstream/upstream-pool.ts`). HAProxy derives `maxconn` from `ulimit -n` in the same way.
 */

/** The host's resource limits and the configured number of connections. */
export interface ConnectionDemand {
  readonly openFiles: number;
  /** The value of `proxy.connections_max`, or 0 if the process accepts no clients. */
  readonly clients: number;
  /** Number of data-plane threads. */
  readonly threads: number;
}

/** Process-wide connection limits. */
export interface ConnectionLimits {
  /** Maximum number of client connections. Never more than configured. */
  readonly clients: number;
  /** Maximum number of connections to machines, including idle ones. */
  readonly upstreams: number;
  /** Maximum number of API connections. */
  readonly api: number;
  /** The resource that lowered the client limit, or null if the configured limit applies. */
  readonly limitedBy: "open files" | null;
  /** The open file limit that the configured number of clients requires. */
  readonly openFilesNeeded: number;
}

export function limitConnections(wanted: ConnectionDemand): ConnectionLimits {
  const { openFiles, clients, threads } = wanted;
  const reserve = RESERVED + threads * RESERVED_PER_THREAD;
  const free = openFiles - Math.min(reserve, Math.ceil(openFiles * RESERVED_SHARE_MAX));
  if (clients === 0) {
    return { clients, upstreams: 0, api: free, limitedBy: null, openFilesNeeded: reserve };
  }
  const api = Math.max(Math.floor(free * API_SHARE), 1);
  const byFiles = Math.max(Math.floor((free - api) / 2), 1);
  const taken = Math.min(clients, byFiles);
  return {
    clients: taken,
    upstreams: free - api - taken,
    api,
    limitedBy: taken === clients ? null : "open files",
    openFilesNeeded: reserve + Math.ceil((clients * 2 + 1) / (1 - API_SHARE)),
  };
}

/**
 * File descriptors reserved for the process itself. An idle edge with one thread has 70 open.
 * Queries and subscriptions add 60, the health port up to 64, and lazily loaded modules a few more.
 */
const RESERVED = 256;
/**
 * File descriptors reserved per thread, for its event loop, sockets and spares, access log and
 * database connection. Measured: 12.
 */
const RESERVED_PER_THREAD = 16;
/**
 * Caps the file descriptors reserved for the process itself, so that clients still get some under a
 * very low limit.
 */
const RESERVED_SHARE_MAX = 0.75;
/**
 * Share of the unreserved files for API clients. An agent has no proxy clients, so its API gets all
 * of them.
 */
const API_SHARE = 1 / 16;
