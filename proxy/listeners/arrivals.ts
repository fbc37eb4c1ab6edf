/**
 * The steps that every accepted connection goes through before its protocol is handled: the connection
 * limits, the block list and the PROXY header.
 */
import type { ProcessLimits } from "../exchange/core/process-limits.ts";
import type { NamedClient } from "../exchange/listener-share.ts";
import { NO_BYTES, readFirstBytes } from "../sockets/first-bytes.ts";
import type { HandleSocket } from "../sockets/handle-socket.ts";
import type { ClientSocket } from "../sockets/types.ts";
import { readProxyHeader } from "./core/proxy-protocol.ts";

export interface ArrivalRules {
  /** PROXY protocol settings. If absent, no connection starts with a PROXY header. */
  readonly preface?: Preface | undefined;
  /** Connection limits. If absent, connections are unlimited. */
  readonly admission?: Admission | undefined;
  /** Returns true if a client must be disconnected. By default, none is. */
  readonly isBlocked?: ((address: string) => boolean) | undefined;
}

/** Settings for connections that start with a PROXY protocol header. */
interface Preface {
  /** Returns true if every connection from this address must start with a PROXY header. */
  readonly isFrom: (address: string) => boolean;
  /** Timeout for receiving the header, in milliseconds. */
  readonly limitMs: number;
  readonly onRefused: (hasBytes: boolean) => void;
}

/** Admission control for new connections. The limits are shared by all listeners of the process. */
interface Admission {
  readonly limits: Pick<ProcessLimits, "connections" | "clients">;
  /**
   * Returns true for addresses that are exempt from the per-client limit, such as trusted proxies.
   */
  readonly isExempt: (address: string) => boolean;
  /** Exempts a connection from the per-client limit once its TLS handshake has succeeded. Default false. */
  readonly limitsHandshakesOnly?: boolean;
  /**
   * Called when a new connection is rejected. `error` is set if the operating system failed to
   * accept it.
   */
  readonly onRefused: (limit: "client" | "all", error?: string) => void;
}

/** `first` holds the bytes already read. `named` is the client from the PROXY header, if there is one. */
type ArrivalHandler = (socket: HandleSocket, first: Buffer, named?: NamedClient) => void;

/** Applies the rules to the connections of one listener. */
export class Arrivals {
  readonly #rules: ArrivalRules;
  readonly #take: ArrivalHandler;
  /** Sockets that the engine may not know, because a PROXY header or a handshake is in progress. */
  readonly #early = new Set<HandleSocket>();

  constructor(rules: ArrivalRules, take: ArrivalHandler) {
    this.#rules = rules;
    this.#take = take;
  }

  /** `hasHandshake` means that the handler reads from the socket before it passes it to the engine. */
  arrive(socket: HandleSocket, hasHandshake: boolean): void {
    const { admission, isBlocked, preface } = this.#rules;
    if (!admitAny(socket, admission)) return;
    const hasPreface = preface?.isFrom(socket.remoteAddress ?? "") ?? false;
    if (!hasPreface && isBlocked?.(socket.remoteAddress ?? "") === true) return socket.destroy();
    if (hasPreface || hasHandshake) {
      this.#early.add(socket);
      socket.on("close", () => this.#early.delete(socket));
    }
    if (preface === undefined || !hasPreface) return this.#take(socket, NO_BYTES);
    readFirstBytes(socket, {
      limitMs: preface.limitMs,
      read: readProxyHeader,
      first: NO_BYTES,
      refused: preface.onRefused,
      done: ({ address, isTls }, rest, header) => {
        if (address === null) this.#take(socket, rest);
        else if (isBlocked?.(address) === true) socket.destroy();
        else this.#take(socket, rest, { address, isTls, header });
      },
    });
  }

  /** Resolves when the current connections that started with a handshake have closed. */
  async whenClosed(): Promise<void> {
    const closed = (socket: HandleSocket) =>
      new Promise<void>((done) => socket.on("close", () => done()));
    await Promise.all([...this.#early].map(closed));
  }

  /** Closes the connections that are still in a handshake. Call it after the engine has closed its own. */
  close(): void {
    for (const socket of this.#early) socket.destroy();
  }
}

/**
 * Counts a connection against the total limit. Closes it and returns false if the limit is reached.
 */
function admitAny(socket: ClientSocket, admission: Admission | undefined): boolean {
  if (admission === undefined) return true;
  const { connections } = admission.limits;
  if (connections.take()) {
    socket.on("close", () => connections.give());
    return true;
  }
  admission.onRefused("all");
  socket.destroy();
  return false;
}

/**
 * Counts a client's connection until it closes or the returned function is called. Returns null if the
 * client is at its limit.
 */
export function admit(
  socket: ClientSocket,
  client: string,
  admission: Admission | undefined,
): (() => void) | null {
  if (admission === undefined || admission.isExempt(client)) return NOT_COUNTED;
  const { clients } = admission.limits;
  if (!clients.take(client)) {
    admission.onRefused("client");
    return null;
  }
  let isCounted = true;
  const release = (): void => {
    if (isCounted) clients.give(client);
    isCounted = false;
  };
  socket.on("close", release);
  return release;
}

const NOT_COUNTED = (): void => undefined;
