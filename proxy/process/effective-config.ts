/**
 * Writes and reads the effective config, a validated copy of the config in the state directory. A
 * restarted edge process therefore gets the same config as before, even if the operator's file has
 * changed.
 */
import { existsSync, mkdirSync, readFileSync, statSync } from "node:fs";
import { availableParallelism } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { parseSecretJson } from "#base/text/secrets.ts";
import { nextConfigFile } from "#watchdog/supervisor/upgrade-files.ts";
import type {
  AlertRules,
  RelayConfig,
  SupervisorConfig,
} from "#watchdog/supervisor/supervisor-config.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { Mode } from "../config/host-role.ts";
import { tcpPlacesOf } from "../config/tcp-ports.ts";
import { currentLibraries, requireCurrentLibraries } from "./current-libraries.ts";
import { NO_MEMORY_REDUCER, STARTUP_FLAGS } from "./v8-flags.ts";
import { DATA_PLANE_FLAGS, helperThreadsFlag } from "../threads/data-plane-heap.ts";

/** The contents of the effective config file. The supervisor reads only `supervisor`. */
export interface EffectiveConfig {
  /** Version of this file's format. The oldest stored files do not have it. */
  readonly format?: 2;
  readonly mode: Mode;
  readonly config: PatinaConfig;
  /** SHA-256 of the config, in hex. */
  readonly hash: string;
  /** Path of the operator's config file. */
  readonly file: string;
  /** Identifies the contents of `file` and the overrides. Earlier versions do not write it. */
  readonly inputHash?: string;
  readonly stateFolder: string;
  readonly extensionPath: string;
  readonly deadlinePath: string;
  /** Path of the native socket addon. Without it, Node's sockets are used. */
  readonly addonPath?: string | undefined;
  /** Path of the native HTTP/3 addon. Without it, the edge serves only TCP. */
  readonly http3AddonPath?: string | undefined;
  /** The numeric ID of `db.group`. */
  readonly databaseGroup?: number | undefined;
  /** The numeric ID of `global.db.group`. Defaults to `databaseGroup`. */
  readonly globalDatabaseGroup?: number | undefined;
  /**
   * Values from flags and environment variables that override the file. An upgrade applies them
   * again.
   */
  readonly overrides: readonly ConfigOverride[];
  /** Names of the listeners whose sockets the service manager passed in. Defaults to none. */
  readonly inherited?: readonly string[];
  /**
   * The memory limit from which the defaults in `config` were derived. A reload or upgrade uses it again.
   * Agents and earlier versions do not write it.
   */
  readonly memoryLimitBytes?: number | undefined;
  readonly supervisor: SupervisorConfig;
  /**
   * Identifies the Patina installation that has validated `config`. Earlier versions do not write
   * it.
   */
  readonly installedAt?: number;
}

/** One override: a dotted config key, its value, and the flag or variable that set it. */
export interface ConfigOverride {
  readonly key: string;
  readonly value: unknown;
  readonly source: string;
}

interface EffectiveConfigSource extends Omit<EffectiveConfig, "overrides" | "supervisor"> {
  /** Defaults to none. */
  readonly overrides?: readonly ConfigOverride[];
  /**
   * Set for an upgrade. The file is then written for the next edge process, and the upgrade report
   * has this ID.
   */
  readonly upgradeId?: string;
  /** See `SupervisorConfig`. */
  readonly drainingMax?: number | undefined;
  /** Whether the operator has set `proxy.drain_timeout_ms`. Defaults to false. */
  readonly hasDrainTimeout?: boolean;
}

/**
 * Writes the effective config atomically to the state directory and returns its path. Throws
 * `STORE_FULL` if the disk is full, and `CONFIG_INVALID` if a directory cannot be created or
 * written.
 */
export function writeEffectiveConfig(source: EffectiveConfigSource): string {
  const { upgradeId, drainingMax, hasDrainTimeout = false, overrides = [], ...rest } = source;
  const { config, mode, stateFolder } = rest;
  if (mode === "edge" && config.uplink !== undefined) {
    const text = "[uplink] makes this a restricted host, which cannot be an edge";
    throw new PatinaError("CONFIG_INVALID", `${text}; start it with patina agent`);
  }
  const v8Flags = [
    ...STARTUP_FLAGS,
    ...(source.addonPath === undefined ? [] : [NO_MEMORY_REDUCER]),
  ];
  const supervisor: SupervisorConfig = {
    listen: listenOf(config, mode),
    readyFiles: mode === "edge" ? readyFilesOf(config) : undefined,
    hasHttp3: mode === "edge" && config.proxy.http3,
    nodePath: process.execPath,
    edgeEntry: fileURLToPath(new URL("../edge-main.ts", import.meta.url)),
    relay: config.relay.mode === "off" ? undefined : relayProcess(config, hasDrainTimeout, v8Flags),
    stateFolder,
    alerts: alertRulesOf(config.alerts),
    standbyAfterMs: mode === "edge" ? config.watchdog.standby_ms : 0,
    silenceLimitMs: config.watchdog.silence_ms,
    drainLimitMs: config.proxy.drain_timeout_ms + STOP_MARGIN_MS,
    drainingMax,
    ...(mode === "agent"
      ? agentProcess(process.env, v8Flags)
      : edgeProcess(process.env, config.proxy.threads, v8Flags)),
  };
  const effective: EffectiveConfig = {
    ...rest,
    format: 2,
    installedAt: installedAt(),
    overrides,
    supervisor: upgradeId === undefined ? supervisor : { ...supervisor, upgradeId },
  };
  const inForce = effectiveConfigFile(stateFolder);
  const path = upgradeId === undefined ? inForce : nextConfigFile(inForce);
  const temporaryPath = `${path}.${process.pid}`;
  const text = `${JSON.stringify(effective, null, 2)}\n`;
  try {
    mkdirSync(stateFolder, { recursive: true });
    mkdirSync(dirname(config.db.path), { recursive: true });
    if (mode === "edge" && config.global !== undefined) {
      mkdirSync(dirname(config.global.db.path), { recursive: true });
    }
    // Skip the write if nothing has changed, so that startup works on a full disk.
    if (existsSync(path) && readFileSync(path, "utf8") === text) return path;
    // The file may contain a bearer token.
    writeAtomicallySync(path, text, { durable: false, mode: 0o600, temporaryPath });
  } catch (error) {
    const isFull = (error as NodeJS.ErrnoException).code === "ENOSPC";
    throw new PatinaError(
      isFull ? "STORE_FULL" : "CONFIG_INVALID",
      `watchdog.state_folder or db.path: ${errorText(error)}`,
      { cause: error },
    );
  }
  return path;
}

/** Returns the addresses whose sockets the supervisor opens. */
export function listenOf(config: PatinaConfig, mode: Mode): SupervisorConfig["listen"] {
  const api = [config.api.addr].flat().map((one) => {
    return { name: "api", ...splitHostPort(one), openings: API_OPENINGS };
  });
  if (mode === "agent") return api;
  const { http, threads: sockets, tls } = config.proxy;
  const https =
    tls.addr === undefined ? [] : [{ name: "https", ...splitHostPort(tls.addr), sockets }];
  const tcp = tcpPlacesOf(config.proxy).map((place) => ({ name: "tcp", ...place, openings: 1 }));
  return [{ name: "http", ...splitHostPort(http), sockets }, ...https, ...tcp, ...api];
}

/** See `SupervisorConfig.readyFiles`. */
function readyFilesOf(config: PatinaConfig): string[] | undefined {
  const { db, global, gossip, renewal, replica, signer } = config;
  const hasBootstrap = gossip.bootstrap.length > 0 || (global?.gossip.bootstrap.length ?? 0) > 0;
  // The files from `patina init` or `patina join` can show other members.
  const hasPeers = hasBootstrap || (renewal ?? signer) !== undefined;
  // Importing `tableFileOf` would load the routing table's code into every thread and command.
  return hasPeers || replica.engine === "corrosion" ? [db.path, `${db.path}.table`] : undefined;
}

/** Returns the TCP addresses of `[global]`, which the edge process binds itself. */
export function globalListenOf({ global }: PatinaConfig, mode: Mode): SupervisorConfig["listen"] {
  if (mode === "agent" || global === undefined) return [];
  return [
    { name: "gateway", ...splitHostPort(global.gateway.addr) },
    ...[global.api.addr].flat().map((one) => ({ name: "global-api", ...splitHostPort(one) })),
  ];
}

/**
 * Returns the environment and Node flags for an agent process (a replica without a proxy). By
 * default, each thread has its own malloc arena and young generation, which fill up with garbage.
 * An agent therefore gets only two arenas, and its idle main thread the smallest young generation.
 * `edge-main.ts` resets that flag before other threads start.
 */
function agentProcess(
  { MALLOC_ARENA_MAX = "2" }: NodeJS.ProcessEnv,
  v8Flags: readonly string[],
): Pick<SupervisorConfig, "env" | "nodeFlags"> {
  return {
    env: { MALLOC_ARENA_MAX, UV_THREADPOOL_SIZE: poolSizeOf(0) },
    nodeFlags: ["--max-semi-space-size=1", ...v8Flags, helperThreadsFlag(availableParallelism())],
  };
}

/** Describes the relay process. It copies bytes and performs handshakes, like one HTTP proxy thread. */
function relayProcess(
  { proxy, watchdog }: PatinaConfig,
  hasDrainTimeout: boolean,
  v8Flags: readonly string[],
): RelayConfig {
  return {
    entry: fileURLToPath(new URL("./relay/relay-main.ts", import.meta.url)),
    nodeFlags: [...DATA_PLANE_FLAGS, ...v8Flags, helperThreadsFlag(1)],
    env: { MALLOC_ARENA_MAX: process.env["MALLOC_ARENA_MAX"] ?? "1" },
    stallLimitMs: watchdog.steady_ms,
    retireLimitMs: hasDrainTimeout ? proxy.drain_timeout_ms : RELAY_RETIRE_MS,
    // The relay accepts requests until the edge process has exited, and then drains those.
    stopLimitMs: 2 * (proxy.drain_timeout_ms + STOP_MARGIN_MS),
  };
}

/**
 * OpenSSL mixes many small allocations with large ones during a handshake, and each large one makes glibc
 * merge its fast bins. A larger cache per thread replaces those bins, which saves about 5% of a handshake.
 */
const MALLOC_TUNABLES = "glibc.malloc.tcache_count=20:glibc.malloc.mxfast=0";

/**
 * Returns the environment and Node flags for an edge process. It gets one malloc arena per proxy
 * thread, plus one, which uses 20 MiB less than one arena per thread.
 */
function edgeProcess(
  { MALLOC_ARENA_MAX, GLIBC_TUNABLES }: NodeJS.ProcessEnv,
  threads: number,
  v8Flags: readonly string[],
): Pick<SupervisorConfig, "env" | "nodeFlags"> {
  const env = {
    MALLOC_ARENA_MAX: MALLOC_ARENA_MAX ?? String(threads + 1),
    // glibc uses the last value of each setting, so the operator's take precedence.
    GLIBC_TUNABLES: GLIBC_TUNABLES ? `${MALLOC_TUNABLES}:${GLIBC_TUNABLES}` : MALLOC_TUNABLES,
    UV_THREADPOOL_SIZE: poolSizeOf(threads),
  };
  return {
    env,
    nodeFlags: [...DATA_PLANE_FLAGS, ...v8Flags, helperThreadsFlag(availableParallelism())],
  };
}

/**
 * Returns the size of libuv's pool, which runs file operations as well as compression, DNS lookups and
 * cryptography. Each user of files runs one operation at a time, so the pool has threads left even if a
 * stalled disk blocks them all. An idle thread uses almost no memory.
 */
function poolSizeOf(threads: number): string {
  const needed = POOL_THREADS + threads * POOL_THREADS_PER_DATA_PLANE;
  return String(Math.max(needed, Number(process.env["UV_THREADPOOL_SIZE"]) || 0));
}

function alertRulesOf(alerts: PatinaConfig["alerts"]): AlertRules {
  return {
    webhook: alerts.webhook ?? null,
    timeoutMs: alerts.timeout_ms,
    attemptsMax: alerts.attempts_max,
    retryFirstMs: alerts.retry_first_ms,
    retryMaxMs: alerts.retry_max_ms,
    queuedMax: alerts.queued_max,
    repeatMs: alerts.repeat_ms,
  };
}

/** Returns the path of the active effective config. */
export function effectiveConfigFile(stateFolder: string): string {
  return join(stateFolder, "effective-config.json");
}

/** Returns the path of the admin socket, which defaults to a file in the state directory. */
export function adminPathOf(source: Pick<EffectiveConfig, "config" | "stateFolder">): string {
  return source.config.admin.path ?? join(source.stateFolder, "admin.sock");
}

/** Reads an effective config file. */
export function readEffectiveConfig(path: string): EffectiveConfig {
  return parseSecretJson(readFileSync(path, "utf8")) as EffectiveConfig;
}

/**
 * Reads the effective config in an edge process. If Patina has been replaced on disk under a running
 * supervisor, the file is from the earlier version, and lacks the keys that have been added since.
 */
export async function loadEffectiveConfig(path: string): Promise<EffectiveConfig> {
  const stored = readEffectiveConfig(path);
  const effective = { ...stored, ...currentLibraries(stored) };
  if (effective.installedAt === installedAt()) return effective;
  if (process.env["PATINA_AWAITS"] === "takeOver") requireCurrentLibraries(effective);
  // The schema is large, so an edge does not normally load it.
  const { withMissingDefaults } = await import("../config/missing-defaults.ts");
  const config = withMissingDefaults(effective.config, effective.mode);
  // Only 0.8 and earlier write no `authz`. Their API stays open until `patina upgrade` has made the operator decide.
  const api = { ...config.api, authz: config.api.authz ?? { required: false } };
  return { ...effective, config: { ...config, api } };
}

/** Returns the last time that a file was added to or replaced in a directory of the config schema. */
export function installedAt(): number {
  const changedAt = (path: string): number => statSync(join(import.meta.dirname, path)).ctimeMs;
  return Math.max(changedAt("../config"), changedAt("../../replica"));
}

/**
 * Number of descriptors that a process gets for each API socket. It uses one each time its replica
 * restarts or an upgrade is rolled back. The sockets addon copies the last one. Without the
 * addon, a process that runs out is restarted with a new set.
 */
const API_OPENINGS = 16;
/** About twenty components of a process use files, such as the saved routing table and the usage totals. */
const POOL_THREADS = 32;
/** A data plane writes and reopens the access log, and checks its listeners' and upstreams' TLS files. */
const POOL_THREADS_PER_DATA_PLANE = 7;
/** A replaced relay holds neither a port nor the database, so it can outlast most downloads. */
const RELAY_RETIRE_MS = 3_600_000;
/** Extra time after the HTTP drain for leaving the cluster and closing the database. */
const STOP_MARGIN_MS = 10_000;
