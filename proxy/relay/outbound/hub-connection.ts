/** A data-plane thread's connection to an outbound-only host, through the hub in the edge's relay. */
import { setTimeout as sleep } from "node:timers/promises";
import { backoffMs } from "#base/backoff.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { NodeHandle } from "../../sockets/node-handle.ts";
import type { SessionStart } from "../edge/relay-connection.ts";
import { connectToHost } from "./hub-client.ts";

export interface HubRoute {
  readonly name: string;
  readonly stateFolder: string;
  readonly buffer: Uint8Array;
  /** Returns whether the edge has started so recently that hosts may not have dialled it yet. */
  readonly isEdgeStarting: () => boolean;
}

export class HubConnection {
  /** The round-trip time that the hub has measured. */
  connectMs = 0;
  /** Called when the established connection closes. */
  onFailure: (code: string) => void = () => undefined;
  /** Called after each attempt that has found no session. The attempts continue until `close`. */
  onAbsent: () => void = () => undefined;
  readonly timeoutCode = "RELAY_NO_SESSION";
  readonly #route: HubRoute;
  #socket: HandleSocket | null = null;
  #isClosed = false;

  constructor(route: HubRoute, onSession: SessionStart) {
    this.#route = route;
    void this.#connect(onSession);
  }

  get isConnecting(): boolean {
    return this.#socket === null;
  }

  /** Closes the connection without calling `onFailure`. */
  close(): void {
    this.#isClosed = true;
    this.#socket?.destroy();
  }

  async #connect(onSession: SessionStart): Promise<void> {
    const { name, stateFolder, buffer } = this.#route;
    let found = await connectToHost(stateFolder, name);
    for (let round = 0; found === null && !this.#isClosed; round += 1) {
      this.onAbsent();
      await sleep(backoffMs(round, POLL), undefined, { ref: false });
      if (!this.#isClosed) found = await connectToHost(stateFolder, name);
    }
    if (found === null || this.#isClosed) return void found?.socket.destroy();
    const socket = new HandleSocket(NodeHandle.takeFrom(found.socket), {
      buffer: () => buffer,
      callback: (length, bytes) => reader.callback(length, bytes),
    });
    socket.readsAfterReset = true;
    socket.on("close", () => this.#isClosed || this.onFailure("RELAY_CLOSED"));
    this.#socket = socket;
    this.connectMs = found.rttMs;
    // The hub has verified the host's certificate, and closes the connection when that expires.
    const reader = onSession({ role: "restricted", expiresAtMs: Infinity }, socket);
  }
}

const POLL = { firstMs: 25, maxMs: 200 };
