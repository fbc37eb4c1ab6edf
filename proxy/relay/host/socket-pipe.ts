/** Copies bytes between an accepted connection and a local service, with backpressure and half-close. */
import type { Place } from "#routing/types.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { SocketBridge } from "../../sockets/socket-bridge.ts";
import type { Sockets } from "../../sockets/types.ts";
import { dial, type UpstreamSocket } from "../../upstream/dial.ts";

interface PipeOptions {
  readonly sockets: Sockets;
  readonly place: Place;
  /** Called before any byte is copied. */
  readonly onConnect: (service: UpstreamSocket) => void;
  /** Called instead of `onConnect`. The caller must then close the connection. */
  readonly onFailure: (code: string) => void;
}

export class SocketPipe {
  readonly #edge: HandleSocket;
  readonly #service: UpstreamSocket;
  readonly #options: PipeOptions;
  #shortcut: SocketBridge | null = null;
  #isConnected = false;
  #errorCode = "";

  constructor(edge: HandleSocket, options: PipeOptions) {
    this.#edge = edge;
    this.#options = options;
    const service: UpstreamSocket = (this.#service = dial({
      sockets: options.sockets,
      upstream: options.place,
      tls: null,
      offersHttp2: false,
      oneWayMs: 0,
      onread: {
        buffer: () => edge.readBuffer,
        callback: (length, bytes) => this.#copy(bytes.subarray(0, length), service, edge),
      },
      splicer: null,
      onConnect: () => this.#start(),
      onSecure: () => undefined,
    }));
    service.on("error", ({ code }) => (this.#errorCode = code ?? "EUNKNOWN"));
    service.on("close", () => this.#serviceClosed());
    edge.on("close", () => this.#edgeClosed());
  }

  #start(): void {
    const edge = this.#edge;
    const service = this.#service;
    this.#isConnected = true;
    this.#shortcut = SocketBridge.between(edge, service, SHORTCUT_OWNER);
    edge.divertTo = (bytes) => this.#copy(bytes, edge, service);
    edge.on("drain", () => service.resume());
    service.on("drain", () => edge.resume());
    edge.on("end", () => service.end());
    service.on("end", () => {
      // No read is left to report that the service has closed completely, so a write has to.
      if (service instanceof HandleSocket) service.readsAfterReset = false;
      edge.end();
    });
    this.#options.onConnect(service);
    edge.resume();
  }

  #copy(bytes: Uint8Array, from: UpstreamSocket, to: UpstreamSocket): true {
    if (to.destroyed) return true;
    const hasRoom = to.writeCopy?.(bytes) ?? to.write(Buffer.from(bytes));
    if (hasRoom || to.writableLength === 0) this.#shortcut?.request();
    else from.pause();
    return true;
  }

  #edgeClosed(): void {
    const service = this.#service;
    afterFlush(
      () => service.destroyed || service.writableLength === 0,
      () => service.destroy(),
    );
  }

  /** Passes a reset on, but only after the bytes before it, which may be the response to an upload. */
  #serviceClosed(): void {
    const edge = this.#edge;
    if (edge.destroyed) return;
    if (!this.#isConnected) return this.#options.onFailure(this.#errorCode);
    if (this.#errorCode === "") return edge.end();
    const { tcp } = this.#options.sockets;
    const isAcknowledged = (): boolean => (tcp?.unacknowledgedMs(edge.fd ?? -1) ?? -1) < 0;
    afterFlush(
      () => edge.destroyed || (edge.writableLength === 0 && isAcknowledged()),
      () => edge.resetAndDestroy(),
    );
  }
}

/** Polls with a doubling interval, because no event reports an acknowledgement. */
function afterFlush(isFlushed: () => boolean, then: () => void, waitMs = 1): void {
  if (isFlushed() || waitMs > FLUSH_WAIT_MAX_MS) then();
  else setTimeout(afterFlush, waitMs, isFlushed, then, 2 * waitMs).unref();
}

const FLUSH_WAIT_MAX_MS = 20_000;
const SHORTCUT_OWNER = { canBridge: true, frames: null, bridged: () => undefined };
