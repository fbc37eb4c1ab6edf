/**
 * Spawns one edge (proxy) process on the supervisor's listening sockets, and reads the messages
 * from its pipe.
 *
 * The environment describes the inherited descriptors:
 * `PATINA_FDS={"beat":3,"http":[4,5],"spares":{"http":[6]},"api":[7,8,9]}`. A thread closes its
 * socket's descriptor when it dies. Every socket of a group therefore comes with a spare descriptor
 * for a replacement thread, except the first, which belongs to the main thread. A socket with
 * `openings` is passed that many times, on consecutive descriptors. `http3` is an `Http3Grant`,
 * and needs no spares, because a thread duplicates its UDP socket. `relay` is Node's IPC channel, which
 * exists only if the supervisor runs the relay. `passed` names the sockets of the service manager.
 *
 * Commands are sent as lines on the process's stdin, where `proxy/process/supervisor-commands.ts`
 * reads them. `PATINA_AWAITS` names the command that the process must wait for before it serves.
 * The process leads its own process group, so that Ctrl-C in a terminal reaches only the supervisor
 * and the edge is signalled once.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { Readable } from "node:stream";
import { withinLimit } from "#base/time-limit.ts";
import { type LateWork, type PipeMessage, PipeReader } from "../../core/pipe-messages.ts";
import type { RelayNotice } from "../../relay-messages.ts";
import type { RestartOutput } from "../../core/restart-policy.ts";
import type { HeldSocket } from "../held-sockets.ts";
import type { Http3Grant, Http3Lease } from "../http3-sockets.ts";
import type { EdgeConfig } from "../upgrade-files.ts";

/** Receives the log instead of standard error: single lines, and the stream of each child process. */
export interface LogReader {
  readLine(line: string): void;
  readStream(stream: NodeJS.ReadableStream): void;
}

export interface EdgeExit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

/** The supervisor's record of one edge process. */
export interface EdgeRun {
  readonly process: EdgeProcess;
  /** Time at which the process was started or, for a standby, ordered to serve. */
  startedMs: number;
  /** The config that the process was started with. */
  readonly from: EdgeConfig;
  /** Factor for the startup limits that the process was started with. */
  readonly startupScale: number;
  /** The process's UDP sockets, if its config enables HTTP/3. */
  readonly http3?: Http3Lease | undefined;
  /** Resolves when the process exits. */
  readonly ended: Promise<void>;
  /** Number of lines received on the pipe so far. */
  beats: number;
  /** ID of the latest report of a crash, or of a stall that restarts the process. */
  stallId: string | null;
  isReady: boolean;
  /** The current work of a late loop, if any. */
  work: LateWork | null;
  /** The reason why the process is out of service. It is empty or absent if there is none. */
  outage?: string;
  /** Set after an unexpected exit. The alert is raised once the rest of the pipe has been read. */
  bounce: Extract<RestartOutput, { kind: "bounced" }> | null;
}

export interface EdgeRequest {
  /** The effective config. Its path is the edge's only argument. */
  readonly from: EdgeConfig;
  readonly sockets: readonly HeldSocket[];
  /** Whether the process must wait for its first sync before it listens. See `serving-marker.ts`. */
  readonly isReturning?: boolean;
  readonly http3?: Http3Grant | undefined;
  /**
   * The command to wait for, after starting up as far as possible next to a running edge. If null,
   * the process serves immediately.
   */
  readonly awaits: "begin" | "takeOver" | null;
  /** Factor for the process's own startup limits. It is passed as `PATINA_STARTUP_SCALE`. */
  readonly startupScale: number;
  /** Interval between the process's keep-alives. It is passed as `PATINA_KEEP_ALIVE_MS`. */
  readonly keepAliveMs: number;
  /** Reads the process's standard error, which is otherwise inherited. */
  readonly logReader?: LogReader | undefined;
}

/**
 * Commands for an edge process. `cover` makes a standby serve while the active process is stuck,
 * `coverAll` extends that to all threads, `substitute` also to HTTP/3, and `begin` makes it the active
 * process. `closeIdle` announces that the supervisor is stopping. The others are used for upgrades.
 */
type EdgeCommand =
  | "cover"
  | "coverAll"
  | "substitute"
  | "begin"
  | "takeOver"
  | "handOver"
  | "resume"
  | "closeIdle";

interface EdgeEvents {
  line(line: PipeMessage): void;
  /** The process has sent a message for the relay processes. */
  forRelay(body: unknown): void;
  /** The process could not be spawned. `exited` follows with code 1. */
  notStarted(error: unknown): void;
  /** The process exited. Called once. */
  exited(code: number | null, signal: NodeJS.Signals | null): void;
  /** Called after `exited`, once the pipe has been read to its end or 200 ms have passed. */
  closed(): void;
}

export interface EdgeProcess {
  /** 0 if the process could not be spawned. */
  readonly pid: number;
  signal(signal: NodeJS.Signals): void;
  /** Sends a command. Does nothing if the process has exited. */
  send(order: EdgeCommand): void;
  /** Sends a message about a relay process. Does nothing if the process has no channel for it. */
  notify(notice: RelayNotice): void;
}

export function startEdge(request: EdgeRequest, events: EdgeEvents): EdgeProcess {
  const { from, sockets, isReturning } = request;
  const { config, path } = from;
  const { fds, stdio } = describeFds(sockets, request.http3);
  const ipc = config.relay === undefined ? [] : (["ipc"] as const);
  if (ipc.length > 0) fds["relay"] = BEAT_FD + stdio.length + 1;
  const passed = sockets.flatMap(({ name, isPassed }) => (isPassed === true ? name : []));
  const flags = config.nodeFlags ?? [];
  const nodePath = config.nodePath ?? process.execPath;
  const env = {
    ...process.env,
    ...config.env,
    PATINA_FDS: JSON.stringify({ ...fds, passed: [...new Set(passed)], isReturning }),
    PATINA_STARTUP_SCALE: String(request.startupScale),
    PATINA_KEEP_ALIVE_MS: String(request.keepAliveMs),
    ...(request.awaits === null ? {} : { PATINA_AWAITS: request.awaits }),
  };
  let child: ChildProcess;
  try {
    child = spawn(nodePath, [...flags, config.edgeEntry, path], {
      stdio: ["pipe", "inherit", request.logReader ? "pipe" : "inherit", "pipe", ...stdio, ...ipc],
      env,
      detached: true,
    });
  } catch (error) {
    // For example, the host is out of memory. Defer the events until the caller has the return
    // value.
    setImmediate(() => {
      events.notStarted(error);
      events.exited(1, null);
      events.closed();
    });
    return { pid: 0, signal: () => undefined, send: () => undefined, notify: () => undefined };
  }
  // A write fails if the process has already exited. `exited` reports that.
  child.stdin?.on("error", () => undefined);
  if (child.stderr) request.logReader?.readStream(child.stderr);
  const isPipeRead = readPipe(child, events);
  const onEnd = (code: number | null, signal: NodeJS.Signals | null): void => {
    events.exited(code, signal);
    void withinLimit(isPipeRead, PIPE_LIMIT_MS, null).then(() => events.closed());
  };
  child.on("message", (body) => events.forRelay(body));
  child.once("exit", onEnd);
  child.once("error", (error) => {
    if (child.pid !== undefined) return;
    events.notStarted(error);
    onEnd(1, null);
  });
  return {
    pid: child.pid ?? 0,
    // Signalling an exited process is harmless, and `exited` reports the exit.
    signal: (signal) => void child.kill(signal),
    send: (order) => void child.stdin?.write(`${order}\n`),
    notify: (notice) => void (child.connected && child.send(notice, () => undefined)),
  };
}

/** Contents of `PATINA_FDS`: the child's descriptor numbers by listener name, in config order. */
interface FdDescription {
  readonly beat: number;
  /** Spare descriptors by listener name, for every socket of a group except the first. */
  readonly spares: Record<string, number[]>;
  [name: string]: number | number[] | Record<string, number[]> | Http3Grant;
}

/**
 * Returns the descriptors to pass to the child after its pipe, and their description for
 * `PATINA_FDS`.
 */
function describeFds(
  sockets: readonly Pick<HeldSocket, "name" | "fd" | "openings">[],
  http3: Http3Grant | undefined,
): {
  readonly fds: FdDescription;
  readonly stdio: readonly number[];
} {
  const fds: FdDescription = { beat: BEAT_FD, spares: {} };
  const stdio: number[] = [];
  for (const { name, fd, openings } of sockets) {
    const group = (fds[name] ??= []);
    if (!Array.isArray(group)) continue;
    // A descriptor that is listed twice is duplicated in the child.
    for (let at = 0; at < (openings ?? 1); at++) group.push(BEAT_FD + stdio.push(fd));
    if (group.length === 1 || openings !== undefined) continue;
    const spares = (fds.spares[name] ??= []);
    spares.push(BEAT_FD + stdio.push(fd));
  }
  if (http3 !== undefined) {
    const pass = (fd: number): number => BEAT_FD + stdio.push(fd);
    fds["http3"] = "fds" in http3 ? { ...http3, fds: http3.fds.map(pass) } : http3;
  }
  return { fds, stdio };
}

function readPipe(child: ChildProcess, events: EdgeEvents): Promise<void> {
  // `stdio` is undefined if the spawn failed because there were no free descriptors.
  const pipe = (child.stdio as ChildProcess["stdio"] | undefined)?.[BEAT_FD];
  if (!(pipe instanceof Readable)) return Promise.resolve();
  const lines = new PipeReader();
  return new Promise((resolve) => {
    pipe.on("data", (bytes: Buffer) => {
      for (const line of lines.take(bytes)) events.line(line);
    });
    // The pipe is reset when its writer is killed.
    pipe.on("error", () => resolve());
    pipe.on("close", () => resolve());
  });
}

const BEAT_FD = 3;
/**
 * Timeout for reading the pipe after an exit. A grandchild may keep the pipe open, and must not
 * delay the alert.
 */
const PIPE_LIMIT_MS = 200;
