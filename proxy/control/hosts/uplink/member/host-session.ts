/**
 * Serves one accepted connection of a restricted host. This file lists everything that the host can make a
 * member do, and everything that it can learn.
 */
import { randomUUID, type X509Certificate } from "node:crypto";
import type { TLSSocket } from "node:tls";
import { evictOldest } from "#base/bounded-map.ts";
import { CallChannel } from "#base/call-channel.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { addressValue } from "#base/net/network-set.ts";
import { failure, success } from "#base/result.ts";
import { isOutboundOnly, restrictedMachineId } from "#model/rows/grants.ts";
import type { HostedMachine } from "#model/rows/hosted-machine.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage } from "#routing/autostart/autostart-message.ts";
import { clientAddress } from "#proxy/sockets/core/client-address.ts";
import type { CertifiedHost } from "#proxy/tls/restricted-claim.ts";
import type { EdgeGoal } from "../../../apps/objects/drain/drain-message.ts";
import type { DrainResult } from "../../../apps/objects/drain/machine-drains.ts";
import type { AppDifferences, AppQuery } from "../app-comparison.ts";
import type { AppRequests } from "../app-requests.ts";
import type { Hello, LeaseKeeper } from "../core/lease-keeper.ts";
import type { MachineMirror, UpdateResult } from "../core/machine-mirror.ts";
import type { FrameSocket } from "../frame-socket.ts";
import {
  BYTES_PER_UNIT,
  DRAINS_MAX,
  type HostMessage,
  type HostProblem,
  type MemberMessage,
  readHostMessage,
} from "../messages.ts";
import { readHostedMachine } from "./machine-reader.ts";
import type { FetchedRequests } from "./request-fetcher.ts";

export interface Connection {
  readonly socket: TLSSocket;
  readonly frames: FrameSocket<MemberMessage>;
  readonly certificate: X509Certificate | undefined;
  readonly identity: CertifiedHost;
  /** From the host's hello. */
  readonly isCopy?: boolean | undefined;
  readonly isResuming?: boolean | undefined;
}

export interface SessionOptions extends Connection {
  readonly mirror: MachineMirror;
  readonly keeper: Pick<LeaseKeeper, "received" | "measured">;
  /** The message allowance of the host, which outlives the connection. */
  readonly allowance: { left: number };
  readonly check: (machine: HostedMachine) => string | null;
  readonly compare: (query: AppQuery) => Promise<AppDifferences>;
  readonly drain: (machineId: string, signal: AbortSignal, goal?: EdgeGoal) => Promise<DrainResult>;
  readonly sendToEdge: (edge: ActorId, message: AutostartMessage) => void;
  /** Pings other members. Resolves with true if the cluster has some, and none responds. */
  readonly isCutOff: () => Promise<boolean>;
  readonly onResult: (result: UpdateResult) => void;
  /** Called when there may be something to write. */
  readonly onWork: () => void;
  readonly onLeave: () => void;
}

export class HostSession {
  readonly options: SessionOptions;
  /** `due` means that the host has sent its complete list, and the stored IDs have yet to be read. */
  listing: "receiving" | "due" | "done" = "receiving";
  /** The latest rejections that still apply, by machine. The host itself lists all of them. */
  readonly rejections = new Map<string, UpdateResult>();
  /** The problems that the host has reported for its sources. */
  problems: readonly HostProblem[] = [];
  /** Number of pings that the host has responded to. */
  pongs = 0;
  /** Seconds until the edges test the host's relay, which may still be starting. */
  relayTestTicks = 5;
  #ping: { readonly nonce: string; readonly sentMs: number } | null = null;
  /** The host's requests that are being served. A repetition is dropped, because one response satisfies both. */
  readonly #serving = new Set<"reach" | "compare">();
  /** The machines, by local ID, whose drain request is being served. */
  readonly #draining = new Set<string>();
  /** The machines whose grant has to be checked again. */
  #unchecked: string[] = [];
  /** The operators' commands that wait for a `described`. */
  readonly #describeCalls = new CallChannel<string | undefined, AppRequests | null>({
    send: (seq, app) => void this.options.frames.send({ kind: "describe", seq, app }),
    timeout: {
      afterMs: DESCRIBE_MS,
      createError: () => new Error("it has not responded; try again"),
    },
  });
  #hasRejections = false;
  /** True while `read` lets the thread do other work. */
  #isYielding = false;

  constructor(options: SessionOptions) {
    this.options = options;
  }

  /** Handles messages until none is complete, the host's allowance is used up, or other work is due. */
  read(): void {
    const { frames, allowance, mirror, keeper, onWork } = this.options;
    const untilMs = performance.now() + SLICE_MS;
    while (!this.#isYielding && allowance.left > 0 && !mirror.isBackpressured) {
      const frame = frames.read();
      if (frame === null) break;
      allowance.left -= 1 + Math.floor(frame.bytes / BYTES_PER_UNIT);
      keeper.received();
      // Unknown messages are ignored, so that later versions can add some.
      const message = readHostMessage(frame.value);
      if (message !== null) this.#handle(message);
      if (performance.now() < untilMs) continue;
      this.#isYielding = true;
      setImmediate(() => {
        this.#isYielding = false;
        this.read();
      });
    }
    this.sendResults();
    onWork();
  }

  /** Runs every second. A ping without a response is repeated with its original nonce. */
  tick(isImpaired: boolean): void {
    const { frames, mirror, check } = this.options;
    if (this.#ping === null) {
      this.#ping = { nonce: randomUUID(), sentMs: performance.now() };
      mirror.pingSent();
    }
    frames.send({ kind: "ping", nonce: this.#ping.nonce, isImpaired });
    for (const id of this.#unchecked.splice(0, CHECKS_PER_TICK)) {
      const machine = mirror.machines.get(id);
      const problem = machine === undefined ? null : check(machine);
      if (problem !== null) mirror.revoke(id, problem);
    }
    this.read();
  }

  grantsChanged(): void {
    this.#unchecked = [...this.options.mirror.machines.keys()];
    if (this.#hasRejections) this.options.frames.send({ kind: "retry" });
    this.#hasRejections = false;
  }

  sendResults(): void {
    for (const result of this.options.mirror.drainResults()) {
      this.#hasRejections ||= result.status === "rejected";
      this.rejections.delete(result.id);
      if (result.status === "rejected") this.rejections.set(result.id, result);
      evictOldest(this.rejections, REJECTIONS_MAX);
      this.options.onResult(result);
      this.options.frames.send({ ...result, kind: "result", id: this.#localId(result.id) });
    }
  }

  /** Passes an edge's message to the host. Returns false if the host has no such machine. */
  forward(edge: ActorId, message: AutostartMessage): boolean {
    const { mirror, frames } = this.options;
    if (!mirror.machines.has(message.machineId)) return false;
    const machineId = this.#localId(message.machineId);
    return frames.send({ kind: "autostart", edge, message: { ...message, machineId } });
  }

  /** Fetches the host's requests for an operator. Never rejects. */
  async describe(app?: string): Promise<FetchedRequests> {
    let requests: AppRequests | null;
    try {
      requests = await this.#describeCalls.call(app);
    } catch (error) {
      return failure(errorText(error));
    }
    if (requests === null) return failure("its response is malformed or too large");
    return success({ ...requests, problems: this.problems.map(({ message }) => message) });
  }

  #handle(message: HostMessage): void {
    const { identity, mirror, keeper, sendToEdge } = this.options;
    switch (message.kind) {
      case "machine":
        return this.#update(message);
      case "listed":
        if (this.listing === "receiving") this.listing = "due";
        return;
      case "pong":
        if (message.nonce !== this.#ping?.nonce) return;
        keeper.measured(performance.now() - this.#ping.sentMs);
        this.#ping = null;
        this.pongs += 1;
        return mirror.pongReceived();
      case "drain":
        if (this.#draining.size >= DRAINS_MAX) return;
        return void serveOnce(this.#draining, message.id, () =>
          this.#drain(message.id, message.goal),
        );
      case "autostart": {
        const machineId = restrictedMachineId(identity.name, message.message.machineId);
        if (mirror.machines.has(machineId))
          sendToEdge(message.edge, { ...message.message, machineId });
        return;
      }
      case "reach":
        return void serveOnce(this.#serving, "reach", () => this.#reach());
      case "compare":
        return void serveOnce(this.#serving, "compare", () => this.#compare(message));
      case "described":
        return void this.#describeCalls.resolve(message.seq, message.requests);
      case "problems":
        return void (this.problems = message.problems);
      case "leave":
        return this.options.onLeave();
      case "hello":
        return;
    }
  }

  #update({ id: localId, seq, machine: sent }: Extract<HostMessage, { kind: "machine" }>): void {
    const { identity, mirror, check } = this.options;
    const id = restrictedMachineId(identity.name, localId);
    const read = sent === null ? null : readHostedMachine(identity, localId, sent);
    const machine = read?.ok === true ? read.value : null;
    const problem = read?.ok === false ? read.error : machine && check(machine);
    mirror.update({ id, seq, machine, problem });
  }

  async #reach(): Promise<void> {
    const isCutOff = await this.options.isCutOff();
    this.options.frames.send({ kind: "reached", isCutOff });
  }

  async #compare({ seq, query }: Extract<HostMessage, { kind: "compare" }>): Promise<void> {
    const { compare, allowance, frames } = this.options;
    const differences = await compare(query).catch((error: unknown) => {
      if (error instanceof PatinaError) return null;
      throw error;
    });
    allowance.left -= differences?.cost ?? 0;
    frames.send({ kind: "compared", seq, differences });
  }

  /** Polls the edges for a short time. The host repeats the request until its own timeout. */
  async #drain(localId: string, goal: EdgeGoal | undefined): Promise<void> {
    const { identity, mirror, frames, drain, allowance } = this.options;
    const id = restrictedMachineId(identity.name, localId);
    allowance.left -= DRAIN_UNITS;
    let result: DrainResult | null = goal ? { isDrained: false, edges: [] } : null;
    try {
      if (mirror.machines.has(id) || goal === "removed")
        result = await drain(id, AbortSignal.timeout(DRAIN_MS), goal);
    } catch (error) {
      // The host receives null, and knows whether its cordon has ended or has yet to be written.
      if (!(error instanceof PatinaError)) throw error;
    }
    frames.send({ kind: "drained", id: localId, result });
  }

  #localId(id: string): string {
    return id.slice(restrictedMachineId(this.options.identity.name, "").length);
  }
}

/** Runs `serve`, unless a request with the same key is still in `active`. */
async function serveOnce<Key>(
  active: Set<Key>,
  key: Key,
  serve: () => Promise<void>,
): Promise<void> {
  if (active.has(key)) return;
  active.add(key);
  try {
    await serve();
  } finally {
    active.delete(key);
  }
}

/** Returns whether a host has connected from the IP address in its certificate. */
export function isAtCertifiedAddress({ socket, identity }: Connection): boolean {
  return addressValue(clientAddress(socket.remoteAddress ?? "")) === addressValue(identity.ip);
}

/** Returns the facts that rank a connection against a rival's. An outbound-only host may be at any address. */
export function priorityOf(connection: Connection): Pick<Hello, "isCertified" | "isResuming"> {
  const { identity, isCopy = false, isResuming = false } = connection;
  if (isOutboundOnly(identity)) return { isCertified: !isCopy, isResuming };
  return { isCertified: isAtCertifiedAddress(connection) };
}

/** Closes a connection after sending the reason, which the host logs and shows in its status. */
export function reject(
  { socket, frames }: Pick<Connection, "socket" | "frames">,
  reason: string,
  duplicate?: { readonly redirect: string | undefined; readonly isDuplicate: true },
): void {
  frames.send({ kind: "rejected", reason, ...duplicate });
  // Closing with unread data would send a reset, which can discard the reason.
  socket.removeAllListeners("readable").end();
  const timer = setTimeout(() => socket.destroy(), LINGER_MS).unref();
  socket.once("close", () => clearTimeout(timer));
}

/** A drain sends messages to every edge. */
const DRAIN_UNITS = 10;
const DRAIN_MS = 1_000;
const DESCRIBE_MS = 5_000;
const SLICE_MS = 2;
/** Spreads out the work after a grant has changed, which concerns all hosts at the same time. */
const CHECKS_PER_TICK = 200;
const REJECTIONS_MAX = 5;
const LINGER_MS = 500;
