/**
 * Divides an edge's memory budget, and lowers the defaults of the keys that use memory until they fit.
 *
 * The processes come first, including the second edge process and relay of an upgrade. A share is then reserved for
 * data that is never capped, above all the routing table. The pools (client connections, the cache and the
 * buffers) divide the rest in proportion to their usual sizes. A key that the operator has set is never
 * changed. A budget that is far larger than the pools need raises the limits on connections and queues.
 */
import type { PatinaConfig } from "#proxy/config/config.ts";
import { UNREAD_BYTES_MIN } from "#proxy/exchange/core/unread-responses.ts";
import { RELAY_WINDOW_BYTES } from "#proxy/http2/window-lease.ts";
import { SMALL_READ_BYTES, socketBytesOf } from "#proxy/sockets/socket-memory.ts";

/** The division of an edge's memory, from which the defaults in its config were derived. */
export interface MemoryBudget {
  /** The limit of the service's cgroups, or the host's total memory. */
  readonly limitBytes: number;
  readonly budgetBytes: number;
  /** The most that each part may use, with the key and value that set it, if any. */
  readonly uses: readonly {
    readonly name: string;
    readonly bytes: number;
    readonly setting: string;
  }[];
  /** Number of old processes that can drain after upgrades, next to the active one. At least 1. */
  readonly drainingMax: number;
  /** The defaults that are lower than on a large host, as `key = value`. */
  readonly lowered: readonly string[];
  /** Null if everything fits. */
  readonly warning: string | null;
}

/** The keys whose defaults depend on the budget. `proxy.warm_up` is 0 for `never`, and otherwise 1. */
type Sizes = Record<PoolKey | "proxy.threads" | "watchdog.standby_ms" | "proxy.warm_up", number>;
type PoolKey = (typeof POOL_KEYS)[number];

interface Demand {
  /** The configured values, or the defaults for a large host. */
  readonly wanted: Sizes;
  readonly isSet: (key: keyof Sizes) => boolean;
  readonly budgetBytes: number;
  readonly hasTls: boolean;
  readonly hasRelay: boolean;
}

/**
 * Returns the config with defaults that fit the budget, which is `proxy.memory_budget_bytes` or else
 * `limitBytes`. `isSet` returns whether the operator has set a key.
 */
export function withMemoryBudget(
  config: PatinaConfig,
  { limitBytes, isSet }: { readonly limitBytes: number; readonly isSet: (key: string) => boolean },
): { readonly config: PatinaConfig; readonly memory: MemoryBudget } {
  const { proxy, cache, watchdog } = config;
  const demand: Demand = {
    wanted: {
      "proxy.threads": proxy.threads,
      "watchdog.standby_ms": watchdog.standby_ms,
      "proxy.warm_up": Number(proxy.warm_up !== "never"),
      "proxy.connections_max": proxy.connections_max,
      "cache.bytes_max": cache.bytes_max,
      "proxy.buffers_bytes_max": proxy.buffers_bytes_max,
      "proxy.http2_window_bytes_max": proxy.http2_window_bytes_max,
    },
    isSet,
    budgetBytes: proxy.memory_budget_bytes ?? limitBytes,
    hasTls: proxy.tls.addr !== undefined,
    hasRelay: config.relay.mode !== "off",
  };
  const pools = fitPools(fitProcesses(demand), demand);
  const growth = growthOf(pools, demand);
  const sizes = grown(pools, growth, demand);
  const queueOf = (key: "queued_max" | "wake_queued_max"): number =>
    proxy[key] * (isSet(`proxy.${key}`) ? 1 : growth);
  // One client must not be able to occupy all connections of a small host.
  const isClientLimitSet =
    isSet("proxy.connections_per_client_max") || isSet("proxy.connections_max");
  const clientShare = isClientLimitSet ? Infinity : sizes["proxy.connections_max"] / 2;
  const fitted = {
    ...config,
    proxy: {
      ...proxy,
      threads: sizes["proxy.threads"],
      warm_up: sizes["proxy.warm_up"] === 0 ? ("never" as const) : proxy.warm_up,
      connections_max: sizes["proxy.connections_max"],
      connections_per_client_max: Math.min(proxy.connections_per_client_max, clientShare),
      queued_max: queueOf("queued_max"),
      wake_queued_max: queueOf("wake_queued_max"),
      buffers_bytes_max: sizes["proxy.buffers_bytes_max"],
      http2_window_bytes_max: sizes["proxy.http2_window_bytes_max"],
    },
    cache: { ...cache, bytes_max: sizes["cache.bytes_max"] },
    watchdog: { ...watchdog, standby_ms: sizes["watchdog.standby_ms"] },
  };
  const warning = warningOf(sizes, demand, limitBytes);
  const { budgetBytes } = demand;
  const lowered = keysOf(sizes)
    .filter((key) => sizes[key] < demand.wanted[key])
    .map((key) => settingOf(sizes, key));
  const uses = usesOf(sizes, demand);
  const drainingMax = drainingMaxOf(sizes, demand);
  const memory = { limitBytes, budgetBytes, uses, drainingMax, lowered, warning };
  return { config: fitted, memory };
}

/** Returns the factor for the default limits on connections and queues, which is at least 1. */
function growthOf(sizes: Sizes, demand: Demand): number {
  const { budgetBytes } = demand;
  let growth = Math.min(Math.floor(budgetBytes / GROWTH_STEP_BYTES), GROWTH_MAX);
  while (growth > 1 && totalOf(grown(sizes, growth, demand), demand) > budgetBytes) growth -= 1;
  return Math.max(growth, 1);
}

function grown(sizes: Sizes, growth: number, { isSet }: Demand): Sizes {
  const key = "proxy.connections_max";
  return isSet(key) ? sizes : { ...sizes, [key]: sizes[key] * growth };
}

/** Lets further old processes use the memory of the pools, which are rarely full. */
function drainingMaxOf(sizes: Sizes, demand: Demand): number {
  const spareBytes = demand.budgetBytes - totalOf({ ...sizes, ...POOL_SIZES_MIN }, demand);
  return 1 + Math.max(Math.floor(spareBytes / (processesOf(sizes).edge + relayBytesOf(demand))), 0);
}

/** Returns the lines to print when an edge starts with this budget. There are none on a large host. */
export function memoryRemarks(memory: MemoryBudget | undefined): string[] {
  if (memory === undefined) return [];
  const { budgetBytes, lowered, warning } = memory;
  const note = `the memory budget of ${mebibytes(budgetBytes)} lowers these defaults: ${lowered.join(", ")}`;
  return [
    ...(lowered.length === 0 ? [] : [note]),
    ...(warning === null ? [] : [`warning: ${warning}`]),
  ];
}

/** Returns the sizes with the thread count, the standby and the warm-up decided. */
function fitProcesses(demand: Demand): Sizes {
  const { wanted, isSet, budgetBytes } = demand;
  const sizes = {
    ...wanted,
    "proxy.warm_up": isSet("proxy.warm_up") ? wanted["proxy.warm_up"] : 0,
  };
  if (!isSet("proxy.threads")) {
    const one = { ...sizes, "proxy.threads": 1 };
    const threadBytes = processBytes({ ...one, "proxy.threads": 2 }) - processBytes(one);
    const spareBytes = Math.max(
      budgetBytes - processBytes(one) - 2 * relayBytesOf(demand) - reserveOf(demand),
      0,
    );
    const threads = 1 + Math.floor((spareBytes * THREADS_SHARE) / threadBytes);
    sizes["proxy.threads"] = Math.min(wanted["proxy.threads"], threads);
  }
  const fits = (others: Partial<Sizes>): boolean =>
    totalOf({ ...sizes, ...others }, demand) <= budgetBytes;
  if (!isSet("watchdog.standby_ms") && !fits(POOL_SIZES_MIN)) sizes["watchdog.standby_ms"] = 0;
  // A warm-up only speeds up the first seconds of a process, so it gets what the pools do not need.
  if (!isSet("proxy.warm_up") && fits({ ...USUAL_SIZES, "proxy.warm_up": 1 }))
    sizes["proxy.warm_up"] = 1;
  return sizes;
}

/**
 * Gives the default pools the largest sizes that fit. A large explicit limit is rarely reached, so it takes
 * at most half of what the other pools would otherwise get, and nothing on a large host.
 */
function fitPools(sizes: Sizes, demand: Demand): Sizes {
  const usual = { ...demand, wanted: { ...sizes, ...USUAL_SIZES }, isSet: () => false };
  const share = Math.max(largestShare(sizes, demand), largestShare(sizes, usual) / 2);
  return scaled(sizes, Math.min(share, 1), demand);
}

/** Finds the largest multiple of the default pools that fits, up to 2, by bisection. */
function largestShare(sizes: Sizes, demand: Demand): number {
  const fits = (share: number): boolean =>
    totalOf(scaled(sizes, share, demand), demand) <= demand.budgetBytes;
  let share = 0;
  for (let step = 2; step > 2 ** -12; step /= 2)
    if (share + step <= 2 && fits(share + step)) share += step;
  return share;
}

/** Returns the sizes with each default pool at a share of its usual size, rounded down to a whole step. */
function scaled(sizes: Sizes, share: number, { wanted, isSet }: Demand): Sizes {
  const result = { ...sizes };
  for (const key of POOL_KEYS) {
    const step = key === "proxy.connections_max" ? 100 : MIB;
    const size = Math.max(Math.floor((wanted[key] * share) / step) * step, POOL_SIZES_MIN[key]);
    result[key] = isSet(key) ? wanted[key] : size;
  }
  return result;
}

function usesOf(sizes: Sizes, demand: Demand): MemoryBudget["uses"] {
  const { edge, standby, warmUp } = processesOf(sizes);
  const windows = sizes["proxy.http2_window_bytes_max"];
  const clientBytes = demand.hasTls ? TLS_CLIENT_BYTES : CLIENT_BYTES;
  const connections = sizes["proxy.connections_max"];
  // A stalled connection holds one small read, and its relay stream one initial window.
  const stalledBytes = SMALL_READ_BYTES + (demand.hasRelay ? RELAY_WINDOW_BYTES : 0);
  const use = (name: string, bytes: number, key?: keyof Sizes): MemoryBudget["uses"][number] => {
    return { name, bytes, setting: key === undefined ? "" : settingOf(sizes, key) };
  };
  return [
    use("supervisor and edge process", SUPERVISOR_BYTES + edge, "proxy.threads"),
    use("standby process", standby, "watchdog.standby_ms"),
    // The new process fills its cache while the old one drains.
    use("new process and cache of an upgrade", edge + cacheBytesOf(sizes)),
    use("relay, its successor and its buffers", demand.hasRelay ? 2 * RELAY_BYTES + windows : 0),
    use("warm-up of those processes", warmUp, "proxy.warm_up"),
    use("client connections", connections * clientBytes, "proxy.connections_max"),
    use(
      "buffers of slow connections",
      connections * stalledBytes + socketBytesOf(connections, windows),
    ),
    use("cache", cacheBytesOf(sizes), "cache.bytes_max"),
    use("body buffers", sizes["proxy.buffers_bytes_max"], "proxy.buffers_bytes_max"),
    use(
      "HTTP/2 windows and unread responses",
      windows + Math.max(windows, UNREAD_BYTES_MIN),
      "proxy.http2_window_bytes_max",
    ),
    use("reserve for the routing table", reserveOf(demand)),
  ];
}

function processesOf(sizes: Sizes): Record<"edge" | "standby" | "warmUp", number> {
  const threads = sizes["proxy.threads"] - 1;
  const bytesOf = ({ first, further }: typeof EDGE): number => first + threads * further;
  const standbys = Math.sign(sizes["watchdog.standby_ms"]);
  const edge = bytesOf(EDGE);
  const standby = standbys * bytesOf(STANDBY);
  const warmUp = sizes["proxy.warm_up"] * ((1 + standbys) * bytesOf(WARM) - edge - standby);
  return { edge, standby, warmUp };
}

function relayBytesOf({ hasRelay }: Demand): number {
  return hasRelay ? RELAY_BYTES : 0;
}

function processBytes(sizes: Sizes): number {
  const { edge, standby, warmUp } = processesOf(sizes);
  return SUPERVISOR_BYTES + 2 * edge + standby + warmUp;
}

function cacheBytesOf(sizes: Sizes): number {
  return Math.ceil(sizes["cache.bytes_max"] * CACHE_OVERHEAD);
}

/**
 * Returns the memory for the routing table, the database's cache and the usage counters. It holds two copies
 * of a table with a million machines at 4 GiB, and shrinks to 8 MiB at 512 MiB.
 */
function reserveOf({ budgetBytes }: Demand): number {
  const bytes = Math.min(budgetBytes / 8 - 32 * MIB, budgetBytes / 4 - 120 * MIB);
  return Math.max(Math.floor(bytes), 8 * MIB);
}

function totalOf(sizes: Sizes, demand: Demand): number {
  return usesOf(sizes, demand).reduce((sum, { bytes }) => sum + bytes, 0);
}

function warningOf(sizes: Sizes, demand: Demand, limitBytes: number): string | null {
  const { budgetBytes, isSet } = demand;
  const effect = "so the kernel may kill the edge under load or during an upgrade";
  const totalBytes = totalOf(sizes, demand);
  if (totalBytes <= budgetBytes) {
    if (budgetBytes <= limitBytes) return null;
    const excess = `proxy.memory_budget_bytes is ${mebibytes(budgetBytes)}, but the memory limit is ${mebibytes(limitBytes)}`;
    return `${excess}, ${effect}; lower the budget or raise the limit`;
  }
  const smallest: Sizes = {
    ...POOL_SIZES_MIN,
    "proxy.threads": 1,
    "watchdog.standby_ms": 0,
    "proxy.warm_up": 0,
  };
  const keys = keysOf(sizes).filter((key) => isSet(key) && sizes[key] > smallest[key]);
  const fix = keys.length === 0 ? "" : `, or lower or turn off ${keys.join(" or ")}`;
  return (
    `the edge may need ${mebibytes(totalBytes)} of memory, but its budget is ${mebibytes(budgetBytes)},` +
    ` ${effect}; give it more memory${fix}`
  );
}

function keysOf(sizes: Sizes): (keyof Sizes)[] {
  return Object.keys(sizes) as (keyof Sizes)[];
}

function settingOf(sizes: Sizes, key: keyof Sizes): string {
  const value = sizes[key];
  if (key === "proxy.warm_up") return value === 0 ? `${key} = "never"` : key;
  const hasUnit = key.includes("bytes") && value % MIB === 0;
  return `${key} = ${hasUnit ? `"${value / MIB}MiB"` : value}`;
}

/** Formats a size for operators. */
export function mebibytes(bytes: number): string {
  return `${Math.round(bytes / MIB)} MiB`;
}

const MIB = 2 ** 20;
/** A host with 16 GiB reports slightly less. */
const GROWTH_STEP_BYTES = 15 * 1024 * MIB;
/** The resulting connections still fit into systemd's default limit of 524,288 open files. */
const GROWTH_MAX = 8;
const POOL_KEYS = [
  "proxy.connections_max",
  "cache.bytes_max",
  "proxy.buffers_bytes_max",
  "proxy.http2_window_bytes_max",
] as const;
/** The defaults on a large host. */
const USUAL_SIZES: Record<PoolKey, number> = {
  "proxy.connections_max": 20_000,
  "cache.bytes_max": 256 * MIB,
  "proxy.buffers_bytes_max": 256 * MIB,
  "proxy.http2_window_bytes_max": 256 * MIB,
};
/** The lowest defaults with which an edge is still useful. This cache stores responses of up to 1 MiB. */
const POOL_SIZES_MIN: Record<PoolKey, number> = {
  "proxy.connections_max": 800,
  "cache.bytes_max": 10 * MIB,
  "proxy.buffers_bytes_max": 8 * MIB,
  "proxy.http2_window_bytes_max": 4 * MIB,
};

// The processes' sizes are their measured anonymous memory, which the kernel cannot reclaim without swap.
const SUPERVISOR_BYTES = 24 * MIB;
const RELAY_BYTES = 17 * MIB;
/**
 * An edge process with its first data-plane thread, and each further thread. In an upgrade, the new process
 * uses about 180 MiB while it starts, and the old one 135 MiB.
 */
const EDGE = { first: 158 * MIB, further: 33 * MIB };
const STANDBY = { first: 43 * MIB, further: 10 * MIB };
/** A standby or an upgrade's new process that has warmed up. */
const WARM = { first: 193 * MIB, further: 90 * MIB };
/** A plain connection with a request in flight uses 8.6 KiB, plus kernel memory. */
const CLIENT_BYTES = 12 * 1024;
/** A TLS connection with a request in flight uses 34 KiB, plus kernel memory. */
const TLS_CLIENT_BYTES = 40 * 1024;
/** The cache's index adds 5%. */
const CACHE_OVERHEAD = 1.05;
/** Further threads may use this share of what the first one leaves, and the pools get the rest. */
const THREADS_SHARE = 1 / 3;
