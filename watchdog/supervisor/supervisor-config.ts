/**
 * The `supervisor` section of the effective config. The CLI has already validated the whole file
 * with better error messages, so this module rejects only what the supervisor cannot run with.
 */
import { readFileSync } from "node:fs";
import { isAbsolute } from "node:path";
import { errorText } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import { parseSecretJson } from "#base/text/secrets.ts";

/** An address that the edge serves and the supervisor keeps open. */
export interface ListenConfig {
  /** Name under which the edge finds its descriptors in `PATINA_FDS`: `http`, `https`, `api`. */
  readonly name: string;
  /** An IP address: `0.0.0.0`, `::`, `127.0.0.1`. */
  readonly host: string;
  /** Port number, or 0 for any free port. */
  readonly port: number;
  /** Number of sockets in the SO_REUSEPORT group, one per HTTP proxy thread. The default is 1. */
  readonly sockets?: number;
  /**
   * If true, all threads accept from one socket. By default this happens only on systems without
   * SO_REUSEPORT.
   */
  readonly isShared?: boolean;
  /**
   * Number of times that one edge process can start listening on the socket, each time with a
   * separate descriptor. Such a socket never comes from a service manager. The default is once for
   * the first socket of a group and twice for the others.
   */
  readonly openings?: number;
  /** If true, the socket is only bound, and refuses connections until the edge process listens on it. */
  readonly isDeferred?: boolean;
  /** Defaults to true if another entry uses the same port on IPv4, and to false otherwise. */
  readonly isIpv6Only?: boolean;
}

/** Alert delivery settings. All times are in milliseconds. */
export interface AlertRules {
  /** `http:` or `https:` URL to which alerts are posted as JSON, or null for no webhook. */
  readonly webhook: string | null;
  /** Timeout of one post. */
  readonly timeoutMs: number;
  readonly attemptsMax: number;
  /** Delay before the first retry. It doubles with each further retry. */
  readonly retryFirstMs: number;
  readonly retryMaxMs: number;
  /** Maximum number of alerts queued for the webhook. */
  readonly queuedMax: number;
  /** Alerts with the same kind and subject are deduplicated within this period. */
  readonly repeatMs: number;
}

/** Default alert delivery settings. */
export const ALERT_RULES: AlertRules = {
  webhook: null,
  timeoutMs: 5_000,
  attemptsMax: 8,
  retryFirstMs: 1_000,
  retryMaxMs: 60_000,
  queuedMax: 16,
  repeatMs: 3_600_000,
};

/** Describes the relay process. All times are in milliseconds. */
export interface RelayConfig {
  /** Absolute path of the entry point, which receives the config's path as its first argument. */
  readonly entry: string;
  readonly nodeFlags: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** Time for which the process may block before it is replaced. */
  readonly stallLimitMs: number;
  /** Time for which a relay carries its streams after an upgrade has replaced it. */
  readonly retireLimitMs: number;
  /** Time from the start of the host's shutdown until SIGKILL. */
  readonly stopLimitMs: number;
}

/** The `supervisor` section of the effective config. */
export interface SupervisorConfig {
  readonly listen: readonly ListenConfig[];
  /**
   * Files that an edge has once it has been ready. If one is missing at startup, the edge may be new, so
   * the sockets for visitors are deferred. Absent if the edge gets no data from other hosts.
   */
  readonly readyFiles?: readonly string[] | undefined;
  /**
   * Whether the edge also gets UDP sockets on the address of `https`. They are not in `listen`,
   * which an upgrade cannot change.
   */
  readonly hasHttp3?: boolean;
  /**
   * Absolute path of the edge process's entry point, which receives the config's path as its
   * argument.
   */
  readonly edgeEntry: string;
  /** Absent if the relay is off. */
  readonly relay?: RelayConfig | undefined;
  /** Node executable for the edge. Defaults to the one that runs the supervisor. */
  readonly nodePath?: string;
  /** Node flags, placed before the entry point. */
  readonly nodeFlags?: readonly string[];
  /** Extra environment variables for the edge. */
  readonly env?: Readonly<Record<string, string>>;
  /** State directory. Stall reports are stored in `<stateFolder>/stalls/`. */
  readonly stateFolder: string;
  /** Default: `ALERT_RULES`. */
  readonly alerts?: Partial<AlertRules>;
  /** The edge is killed if it writes nothing to its pipe for this long. The default is 10,000. */
  readonly silenceLimitMs?: number;
  /** Like `silenceLimitMs`, but applies until the edge's first message. The default is 30,000. */
  readonly bootSilenceLimitMs?: number;
  /**
   * Delay between starting an edge and starting its standby process. The default, 0, disables the
   * standby.
   */
  readonly standbyAfterMs?: number;
  /** Time from the first SIGTERM until SIGKILL. The default is 60,000. */
  readonly drainLimitMs?: number;
  /** Number of draining processes that the memory budget allows. The default and upper limit is 8. */
  readonly drainingMax?: number | undefined;
  /** Number of exits before ready, within 60 s, that starts the backoff. The default is 5. */
  readonly crashLoopExits?: number;
  /** First backoff delay, which doubles each time up to 30 s. The default is 1,000. */
  readonly backOffFirstMs?: number;
  /**
   * Number of exits after which the supervisor stops retrying, if no edge was ever ready. The
   * default is 10.
   */
  readonly giveUpExits?: number;
  /**
   * Timeout of each upgrade step, after which the upgrade is rolled back. The default is 30,000.
   */
  readonly upgradeStepLimitMs?: number;
  /**
   * Identifies an upgrade request. It is copied to the upgrade report, so that the requester can
   * recognize its result.
   */
  readonly upgradeId?: string;
}

/**
 * Reads and validates the effective config file. A failure is a one-line message for the operator.
 */
export function readSupervisorConfig(path: string): Result<SupervisorConfig, string> {
  try {
    return parseSupervisorConfig(readFileSync(path, "utf8"), path);
  } catch (error) {
    return failure(`cannot read the effective config ${path}: ${errorText(error)}`);
  }
}

/** Like `readSupervisorConfig`, for the contents of the file at `path`. */
export function parseSupervisorConfig(
  text: string,
  path: string,
): Result<SupervisorConfig, string> {
  try {
    const file = parseSecretJson(text) as { supervisor?: unknown };
    return checkConfig(file.supervisor, path);
  } catch (error) {
    return failure(`cannot read the effective config ${path}: ${errorText(error)}`);
  }
}

function checkConfig(section: unknown, path: string): Result<SupervisorConfig, string> {
  if (typeof section !== "object" || section === null) {
    return failure(`${path} has no section "supervisor"`);
  }
  const { listen, edgeEntry, stateFolder } = section as Partial<SupervisorConfig>;
  if (!Array.isArray(listen) || !listen.every(isListen)) {
    return failure(`${path}: supervisor.listen is not a list of {name, host, port}`);
  }
  if (typeof edgeEntry !== "string" || !isAbsolute(edgeEntry)) {
    return failure(`${path}: supervisor.edgeEntry is not an absolute path`);
  }
  if (typeof stateFolder !== "string") return failure(`${path}: supervisor.stateFolder is missing`);
  return success(section as SupervisorConfig);
}

function isListen(entry: unknown): entry is ListenConfig {
  if (typeof entry !== "object" || entry === null) return false;
  const { name, host, port, sockets = 1 } = entry as Partial<ListenConfig>;
  const isPort = Number.isInteger(port) && (port ?? -1) >= 0 && (port ?? 0) <= 65_535;
  const isCount = Number.isInteger(sockets) && sockets >= 1 && sockets <= SOCKETS_MAX;
  return typeof name === "string" && typeof host === "string" && isPort && isCount;
}

/**
 * Maximum number of sockets per address, and therefore of HTTP proxy threads. One proxy is not
 * expected to use more cores.
 */
const SOCKETS_MAX = 64;
