/**
 * Holds the UDP sockets for HTTP/3, and lends a set of them to each edge process.
 *
 * QUIC has no `accept`, so a connection's packets must keep reaching the thread that has its state,
 * even while that thread's process drains after an upgrade. All sockets therefore form one
 * SO_REUSEPORT group, and each thread of each running process reads a different socket. Connection
 * IDs contain the socket's index in the group (`proxy/listeners/core/steering-program.ts`).
 *
 * Closing a socket renumbers the group, so all sets are opened together and are reused in rotation.
 * A process that replaces a crashed one gets the same set, where it sends stateless resets. The
 * active set is stored in a file, so that this also works after the supervisor has crashed.
 */
import { type Socket, createSocket } from "node:dgram";
import { existsSync, readFileSync } from "node:fs";
import { isIPv6 } from "node:net";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import { type Result, failure, success } from "#base/result.ts";
import type { FileQueue } from "./driver/file-queue.ts";

/** The IP address and port of the HTTPS listener. */
export interface Http3Address {
  readonly host: string;
  readonly port: number;
  readonly ipv6Only: boolean;
}

/** The sockets of one edge process, one per thread, or the reason why it gets none. */
export type Http3Grant =
  | { readonly fds: readonly number[]; readonly firstIndex: number }
  | { readonly problem: string };

export interface Http3Lease {
  readonly grant: Http3Grant;
  /** Makes this the set that restarted and standby processes get. */
  activate(): void;
  /** Call this once, when the process has exited. */
  release(): void;
}

interface Http3SocketsOptions {
  readonly address: Result<Http3Address, string>;
  /** Number of threads that proxy requests. An upgrade cannot change it. */
  readonly threads: number;
  /** Sockets from the service manager. If there are any, no others are opened. */
  readonly passed: readonly number[];
  /** The file that stores the active set's first socket index. By default, the first set is used. */
  readonly record?: { readonly file: string; readonly log: Logger; readonly files: FileQueue };
}

interface SocketSet {
  readonly sockets: readonly Socket[];
  /** Number of running processes that have the set. Only one of them reads it. */
  users: number;
}

export class Http3Sockets {
  readonly #options: Http3SocketsOptions;
  #opened: Result<readonly SocketSet[], string> | null = null;
  #activeIndex = 0;
  #hasLent = false;

  constructor(options: Http3SocketsOptions) {
    this.#options = options;
  }

  /** Index of the active process's set. */
  get activeIndex(): number {
    return this.#activeIndex;
  }

  /** Whether running processes have every set, so that an upgrade has to wait for one to exit. */
  get isFull(): boolean {
    return this.#opened?.ok === true && this.#opened.value.every(({ users }) => users > 0);
  }

  /**
   * Lends the active set or, for an upgrade, an unused one. The sockets are opened on first use,
   * so an upgrade can enable HTTP/3. After a failure, each upgrade and restart tries again.
   */
  lease({ isUpgrade }: { readonly isUpgrade: boolean }): Http3Lease {
    const isFinal = this.#opened?.ok === true || this.#options.passed.length > 0;
    if (this.#opened === null || !isFinal) this.#opened = openSets(this.#options);
    if (!this.#opened.ok) return withoutSockets(this.#opened.error);
    const sets = this.#opened.value;
    if (!this.#hasLent && !isUpgrade) this.#activeIndex = this.#readActiveIndex(sets);
    this.#hasLent = true;
    const rotation = sets.map((_, step) => (this.#activeIndex + 1 + step) % sets.length);
    const index = isUpgrade ? rotation.find((at) => sets[at]?.users === 0) : this.#activeIndex;
    const set = sets[index ?? -1];
    if (index === undefined || set === undefined)
      return withoutSockets("all UDP sockets are in use");
    if (set.users++ === 0) setBufferSizes(set, BUFFER_BYTES);
    const firstIndex = index * set.sockets.length;
    return {
      grant: { fds: set.sockets.map((socket) => handleOf(socket).fd), firstIndex },
      activate: () => {
        this.#activeIndex = index;
        const { record } = this.#options;
        void record?.files.attempt(record.file, RECORD_LOST, () =>
          writeAtomically(record.file, `${firstIndex}\n`, { durable: false }),
        );
      },
      release: () => {
        if (--set.users === 0) setBufferSizes(set, UNUSED_BUFFER_BYTES);
      },
    };
  }

  /** Frees the port if no process has a set. Sockets from the service manager stay open. */
  closeIfUnused(): void {
    if (this.#opened?.ok !== true || this.#options.passed.length > 0) return;
    if (this.#opened.value.some(({ users }) => users > 0)) return;
    for (const socket of this.#opened.value.flatMap(({ sockets }) => sockets)) socket.close();
    this.#opened = null;
  }

  #readActiveIndex(sets: readonly SocketSet[]): number {
    const text = this.#readRecord();
    const index = Math.floor(Number(text) / (sets[0]?.sockets.length ?? 1));
    return sets[index] === undefined ? 0 : index;
  }

  /** Runs only at startup. A disk error is only logged, because it must not prevent serving. */
  #readRecord(): string {
    if (this.#options.record === undefined) return "";
    const { file, log } = this.#options.record;
    try {
      return existsSync(file) ? readFileSync(file, "utf8") : "";
    } catch (error) {
      log.warn?.("supervisor-file-lost", RECORD_LOST, { file, error: errorText(error) });
      return "";
    }
  }
}

function withoutSockets(problem: string): Http3Lease {
  return { grant: { problem }, activate: () => undefined, release: () => undefined };
}

function openSets(options: Http3SocketsOptions): Result<readonly SocketSet[], string> {
  const opened = options.passed.length > 0 ? adoptGroup(options.passed) : bindGroup(options);
  if (!opened.ok) return opened;
  const group = opened.value;
  // With too few sockets from the service manager, only some of the threads serve HTTP/3.
  const size = Math.min(options.threads, Math.floor(group.length / 2));
  setBufferSizes({ sockets: group }, UNUSED_BUFFER_BYTES);
  return success(
    Array.from({ length: Math.floor(group.length / size) }, (_, at) => ({
      sockets: group.slice(at * size, (at + 1) * size),
      users: 0,
    })),
  );
}

function bindGroup({ address, threads }: Http3SocketsOptions): Result<Socket[], string> {
  if (!address.ok) return address;
  const { host, port, ipv6Only } = address.value;
  const type = isIPv6(host) ? "udp6" : "udp4";
  const group: Socket[] = [];
  const bind = (reusePort: boolean): void => {
    const socket = createSocket({ type, ipv6Only, reusePort });
    group.push(socket);
    socket.bindSync({ address: host, port });
    handleOf(socket).recvStop();
  };
  try {
    // Bind without SO_REUSEPORT first. Otherwise the sockets could join another process's group.
    bind(false);
    group.pop()?.close();
    const count = Math.min(SETS_MAX, Math.floor(GROUP_MAX / threads)) * threads;
    while (group.length < count) bind(true);
    return success(group);
  } catch (error) {
    for (const socket of group) socket.close();
    const why = BIND_PROBLEMS[(error as NodeJS.ErrnoException).code ?? ""] ?? errorText(error);
    return failure(`the supervisor cannot bind UDP ${joinHostPort(host, port)}: ${why}`);
  }
}

function adoptGroup(fds: readonly number[]): Result<Socket[], string> {
  const group: Socket[] = [];
  try {
    for (const fd of fds) {
      const socket = createSocket("udp4").bind({ fd });
      handleOf(socket).recvStop();
      group.push(socket);
    }
  } catch (error) {
    return failure(
      `a socket named "http3" is not a UDP socket (${errorText(error)}); ${UNIT_HINT}`,
    );
  }
  const addresses = new Set(group.map((socket) => JSON.stringify(socket.address())));
  if (group.length >= 2 && addresses.size === 1) return success(group);
  return failure(
    `the service manager must pass at least two sockets named "http3", all with the same address; ${UNIT_HINT}`,
  );
}

function setBufferSizes({ sockets }: Pick<SocketSet, "sockets">, bytes: number): void {
  for (const socket of sockets) {
    socket.setRecvBufferSize(bytes);
    socket.setSendBufferSize(bytes);
  }
}

/** Node has no public API to get a UDP socket's descriptor, or to stop reading from it. */
export function handleOf(socket: Socket): UdpHandle {
  const key = Object.getOwnPropertySymbols(socket).find(
    (one) => one.description === "state symbol",
  );
  return (Reflect.get(socket, key ?? "") as { readonly handle: UdpHandle }).handle;
}

interface UdpHandle {
  readonly fd: number;
  recvStop(): void;
}

const BIND_PROBLEMS: Readonly<Record<string, string>> = {
  EADDRINUSE: "the port is in use; free it and run `patina upgrade`",
  EACCES: 'permission denied; grant CAP_NET_BIND_SERVICE, or pass sockets named "http3"',
};
const RECORD_LOST =
  "the index of the HTTP/3 sockets cannot be stored, so after a crash of the supervisor, clients" +
  " may reconnect only when their connections time out";
const UNIT_HINT = "repeat one ListenDatagram= line in the socket unit, and set ReusePort=true";

/** One set for each of the eight processes that may be draining, and one for the active process. */
const SETS_MAX = 9;
/** A socket's index must fit into one byte of a connection ID. */
const GROUP_MAX = 256;
/** Holds about 30 ms of traffic at 1 Gbit/s. The kernel caps it at net.core.rmem_max and wmem_max. */
const BUFFER_BYTES = 4 << 20;
/** Anyone can address packets to a socket that no process reads, so it must not hold many. */
const UNUSED_BUFFER_BYTES = 4096;
