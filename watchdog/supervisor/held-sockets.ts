/**
 * Opens the listening sockets, which outlive every edge process.
 *
 * One thread keeps them all open (`hold-sockets-thread.ts`). Several sockets on one address form an
 * SO_REUSEPORT group, over which the kernel spreads connections. A second Patina run by the same
 * user could silently join such a group, so the address is first test-bound without SO_REUSEPORT.
 * On systems without SO_REUSEPORT, all threads accept from one socket.
 */
import { once } from "node:events";
import { existsSync } from "node:fs";
import { lookup } from "node:dns/promises";
import { BoundSocket, type ListenOptions, type Server, createServer, isIP, isIPv6 } from "node:net";
import { Worker } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { type Result, failure, success } from "#base/result.ts";
import {
  type Environment,
  assignSockets,
  passedSockets,
  takeServiceEnvironment,
} from "../core/systemd.ts";
import { queueProcessLog, startLogThread } from "../log/process-log.ts";
import { wasOffForLong } from "../serving-marker.ts";
import { smallHeap } from "../thread-heap.ts";
import type {
  HolderData,
  HolderOptions,
  HoldReply,
  HoldRequest,
} from "./driver/hold-sockets-thread.ts";
import { EXIT } from "./exit-codes.ts";
import type { Http3Address } from "./http3-sockets.ts";
import type { ListenConfig, SupervisorConfig } from "./supervisor-config.ts";

export interface HeldSocket {
  readonly name: string;
  readonly host: string;
  /** The bound port, even if the config specifies 0. */
  readonly port: number;
  /** Descriptor in this process. */
  readonly fd: number;
  /** See `ListenConfig`. */
  readonly openings?: number;
  /** Whether the socket belongs to the service manager. */
  readonly isPassed?: boolean;
  /** See `ListenConfig`. */
  readonly isDeferred?: boolean;
}

/** A failure to open a socket, with a one-line message and the exit code to use. */
interface HoldFailure {
  readonly message: string;
  readonly exitCode: number;
}

/** The listening sockets and the service manager's environment. */
export interface Listening {
  /** The service manager's variables, which have been removed from `process.env`. */
  readonly service: Environment;
  /** The sockets that the service manager passed, by name. */
  readonly passed: ReadonlyMap<string, readonly number[]>;
  readonly sockets: Result<readonly HeldSocket[], HoldFailure>;
  /** Whether the sockets for visitors are deferred because the edge has been off for long. */
  readonly isReturning?: boolean;
}

/** Like `startListening`, but also starts the process log. One thread does both jobs, which saves 8 MiB. */
export async function startListeningAndLog(config: SupervisorConfig): Promise<Listening> {
  const { listen } = config;
  queueProcessLog();
  const listening = await startListening(config, { writesLog: true });
  const hasHolder = listening.sockets.ok && listen.some(({ name }) => !listening.passed.has(name));
  if (!hasHolder) startLogThread();
  return listening;
}

/** Adopts the sockets that the service manager passed to this process, and opens the others. */
export async function startListening(
  config: SupervisorConfig,
  holderOptions?: HolderOptions,
): Promise<Listening> {
  const service = takeServiceEnvironment(process.env);
  const passed = socketsPassed(config.listen, service);
  if (!passed.ok) {
    const sockets = failure({ message: passed.error, exitCode: EXIT.config });
    return { service, passed: new Map(), sockets };
  }
  const mayBeNew = config.readyFiles?.some((path) => !existsSync(path)) ?? false;
  // The service manager's sockets already listen, so a wait would hold visitors instead of refusing them.
  const canRefuse = !config.listen.some((one) => isPublic(one) && passed.value.has(one.name));
  const isReturning = canRefuse && wasOffForLong(config.stateFolder);
  const isDeferred = mayBeNew || isReturning;
  const listen = config.listen.map((one) => ({ ...one, isDeferred: isDeferred && isPublic(one) }));
  const sockets = await holdSockets(listen, passed.value, holderOptions);
  return { service, passed: passed.value, sockets, isReturning };
}

export function logSockets(sockets: readonly HeldSocket[], log: Logger): void {
  for (const { name, host, port, isDeferred, isPassed = false } of sockets) {
    // There can be thousands of TCP ports. The edge process logs their ranges.
    if (name === "tcp") continue;
    const own = isDeferred === true ? "reserved the port for" : "listening for";
    const msg = `${isPassed ? "using the service manager's socket for" : own} ${name}`;
    log.info?.("listening", msg, isPassed ? { name } : { name, host, port });
  }
}

/**
 * Closes the supervisor's own sockets for visitors, so that they refuse connections as soon as no edge
 * process has them either. No edge process can be started afterwards.
 */
export function closePublicSockets(log: Logger): void {
  Atomics.store(CLOSING, 0, 1);
  Atomics.notify(CLOSING, 0);
  // A holding thread that also writes the log wakes up only for a new line.
  log.info?.("supervisor-stopping", "received a stop signal, and is draining connections");
}

function isPublic({ name }: { readonly name: string }): boolean {
  return name !== "api";
}

/** Returns the sockets that the service manager passed to this process, by listener name. */
export function socketsPassed(
  listen: readonly ListenConfig[],
  service: Environment,
): ReturnType<typeof assignSockets> {
  const names = listen.flatMap(({ name, openings }) => (openings ? [] : [name]));
  const all = passedSockets(service, process.pid);
  // UDP sockets are accepted even if HTTP/3 is off, because an upgrade can turn it on.
  const udp = all.filter(({ name }) => name === "http3" && names.includes("https"));
  const assigned = assignSockets(
    all.filter((socket) => !udp.includes(socket)),
    names,
  );
  if (!assigned.ok || udp.length === 0) return assigned;
  return success(new Map([...assigned.value, ["http3", udp.map(({ fd }) => fd)]]));
}

/** Returns the IP address and bound port of the HTTPS listener, which HTTP/3 also uses. */
export async function httpsAddressOf(
  listen: readonly ListenConfig[],
  held: readonly HeldSocket[],
): Promise<Result<Http3Address, string>> {
  const config = listen.find(({ name }) => name === "https");
  const port = held.find(({ name }) => name === "https")?.port ?? 0;
  if (config === undefined || port === 0) return failure("proxy.tls.addr does not name a port");
  try {
    const ipv6Only = isIpv6Only(config, listen);
    const { host = config.host } = await listenOptions(config, ipv6Only);
    return success({ host, port, ipv6Only });
  } catch (error) {
    return failure(explain(config, error as NodeJS.ErrnoException).message);
  }
}

/**
 * Opens all sockets and returns them in config order, with the sockets of a group adjacent. Sockets
 * from a service manager are matched by name and assigned to the threads round-robin.
 */
export async function holdSockets(
  listen: readonly ListenConfig[],
  passed: ReadonlyMap<string, readonly number[]> = new Map(),
  holderOptions: HolderOptions = { writesLog: false },
): Promise<Result<readonly HeldSocket[], HoldFailure>> {
  const own = listen.filter(({ name }) => !passed.has(name));
  const held = own.length === 0 ? success(new Map()) : await open(own, listen, holderOptions);
  if (!held.ok) return held;
  return success(
    listen.flatMap((one) => {
      const fds = passed.get(one.name);
      return fds === undefined ? (held.value.get(one) ?? []) : passedGroup(one, fds);
    }),
  );
}

/**
 * Checks whether the addresses can be bound, and returns one failure for each that cannot. They are
 * bound briefly and at the same time, as at startup. A process that already uses an address is not
 * affected.
 */
export async function tryAddresses(listen: readonly ListenConfig[]): Promise<HoldFailure[]> {
  const failures: HoldFailure[] = [];
  const bound: Server[] = [];
  for (const one of listen) {
    try {
      bound.push(await bind(await listenOptions(one, isIpv6Only(one, listen))));
    } catch (error) {
      failures.push(explain(one, error as NodeJS.ErrnoException));
    }
  }
  for (const server of bound) server.close();
  return failures;
}

type Held = ReadonlyMap<ListenConfig, readonly HeldSocket[]>;

async function open(
  own: readonly ListenConfig[],
  listen: readonly ListenConfig[],
  holderOptions: HolderOptions,
): Promise<Result<Held, HoldFailure>> {
  // Start the thread now, so that it boots while the addresses are resolved and test-bound.
  const holder = startHolder(holderOptions);
  const plans: HoldPlan[] = [];
  for (const one of own) {
    const plan = await planFor(one, isIpv6Only(one, listen));
    if (!plan.ok) {
      await holder.terminate();
      return plan;
    }
    plans.push(plan.value);
  }
  return await hold(plans, holder, holderOptions);
}

/** The sockets to open for one address. */
interface HoldPlan {
  readonly config: ListenConfig;
  readonly options: ListenOptions;
  readonly count: number;
}

/**
 * Builds a group from inherited sockets. `fds` must not be empty. The host and port come from the
 * config, although the service manager chose the actual address.
 */
function passedGroup(config: ListenConfig, fds: readonly number[]): readonly HeldSocket[] {
  const { name, host, port, sockets = 1 } = config;
  const count = Math.max(sockets, fds.length);
  return Array.from({ length: count }, (_, at) => ({
    name,
    host,
    port,
    fd: fds[at % fds.length] ?? 0,
    isPassed: true,
  }));
}

/**
 * Decides on IPV6_V6ONLY. Without it, `[::]:80` would also bind port 80 on IPv4 and conflict with
 * an IPv4 listener.
 */
function isIpv6Only(one: ListenConfig, listen: readonly ListenConfig[]): boolean {
  if (!isIPv6(one.host)) return false;
  const hasIpv4 = listen.some((other) => other.port === one.port && !isIPv6(other.host));
  return one.isIpv6Only ?? (hasIpv4 && one.port !== 0);
}

async function planFor(
  config: ListenConfig,
  ipv6Only: boolean,
): Promise<Result<HoldPlan, HoldFailure>> {
  const { sockets = 1, isShared = false } = config;
  try {
    const options = await listenOptions(config, ipv6Only);
    if (sockets === 1 || isShared) return success({ config, options, count: 1 });
    const bound = { ...options, port: await reserve(options, config), reusePort: true };
    return success({ config, options: bound, count: sockets });
  } catch (error) {
    return failure(explain(config, error as NodeJS.ErrnoException));
  }
}

/**
 * Returns the options for `listen`. `TCP_DEFER_ACCEPT` would save 4% of the CPU for a new connection, but
 * is left off because limits and drains would not see a client until it sends data.
 */
async function listenOptions(
  { host, port }: ListenConfig,
  ipv6Only: boolean,
): Promise<ListenOptions> {
  const address = isIP(host) === 0 ? (await lookup(host)).address : host;
  return { host: address, port, ipv6Only, backlog: BACKLOG };
}

/** Binds without SO_REUSEPORT, so that it fails if another process uses the address. */
async function bind(options: ListenOptions): Promise<Server> {
  const server = createServer((socket) => socket.destroy());
  server.listen(options);
  await once(server, "listening");
  return server;
}

/**
 * Checks that the address is free and returns its port. Rejects with the system error if it is not.
 */
async function reserve(options: ListenOptions, { isDeferred }: ListenConfig): Promise<number> {
  if (isDeferred === true) {
    // Listening even briefly could reset a visitor's connection.
    using socket = new BoundSocket(options);
    return socket.address().port;
  }
  const server = await bind(options);
  const address = server.address();
  server.close();
  await once(server, "close");
  return typeof address === "object" && address !== null ? address.port : 0;
}

function startHolder(options: HolderOptions): Worker {
  const workerData: HolderData = { ...options, closing: CLOSING };
  return new Worker(new URL("./driver/hold-sockets-thread.ts", import.meta.url), {
    name: workerData.writesLog ? "log" : "held-sockets",
    workerData,
    resourceLimits: smallHeap(1),
  });
}

/** Opens either all sockets or none. */
async function hold(
  plans: readonly HoldPlan[],
  holder: Worker,
  holderOptions: HolderOptions,
): Promise<Result<Held, HoldFailure>> {
  const wanted = plans.flatMap((plan) => Array.from({ length: plan.count }, () => plan));
  holder.postMessage(
    wanted.map(({ options, config }): HoldRequest => ({
      ...options,
      isDeferred: config.isDeferred === true,
      isPublic: isPublic(config),
    })),
  );
  const ended = once(holder, "exit");
  const [reply] = (await once(holder, "message")) as [HoldReply];
  if (reply.kind === "held") return success(byConfig(plans, reply.sockets));
  // Wait for the thread to exit, which frees the sockets that it had opened.
  await ended;
  const refused = wanted[reply.at];
  assert(refused !== undefined, "the failed socket is one of those requested");
  if (reply.code !== "ENOTSUP" || refused.count === 1) {
    return failure(explain(refused.config, reply));
  }
  // The system does not support SO_REUSEPORT, so retry with one shared socket per address.
  const shared = ({ config, options }: HoldPlan): HoldPlan => {
    return { config, options: { ...options, reusePort: false }, count: 1 };
  };
  return await hold(plans.map(shared), startHolder(holderOptions), holderOptions);
}

/**
 * Groups the opened sockets by listener. A socket that several threads share is listed once for
 * each of them.
 */
function byConfig(
  plans: readonly HoldPlan[],
  opened: readonly Pick<HeldSocket, "fd" | "port">[],
): Held {
  const left = [...opened];
  return new Map(
    plans.map(({ config, count }) => {
      const { name, host, sockets = 1, openings, isDeferred } = config;
      const own = left.splice(0, count).map(({ fd, port }) => {
        const socket = { name, host, port, fd, ...(isDeferred === true && { isDeferred }) };
        return openings === undefined ? socket : { ...socket, openings };
      });
      return [config, count === 1 ? Array.from({ length: sockets }, () => own).flat() : own];
    }),
  );
}

function explain(
  { name, host, port }: ListenConfig,
  error: { readonly code?: string | undefined; readonly message: string },
): HoldFailure {
  const where = `cannot listen on ${isIPv6(host) ? `[${host}]` : host}:${port} (${name})`;
  switch (error.code) {
    case "EADDRINUSE": {
      // Operators rarely choose this port themselves, so they do not know its key.
      const fix = name === "api" ? "; change api.addr" : "";
      return { message: `${where}: the port is in use${fix}`, exitCode: EXIT.portInUse };
    }
    case "EACCES":
      return { message: `${where}: permission denied`, exitCode: EXIT.config };
    case "EADDRNOTAVAIL":
      return { message: `${where}: this host has no such address`, exitCode: EXIT.config };
    default:
      return { message: `${where}: ${error.message}`, exitCode: EXIT.config };
  }
}

/**
 * Listen backlog, sized for the connections that arrive during a restart. The kernel caps it at
 * net.core.somaxconn.
 */
const BACKLOG = 4096;
/** See `HolderData.closing`. */
const CLOSING = new Int32Array(new SharedArrayBuffer(4));
