/**
 * Forwards bytes in both directions after a 101 response. They are not parsed, except to track the
 * boundaries of WebSocket frames sent to the client. During a drain, the edge inserts a close frame
 * (1001, going away) between two frames. The client's reply is forwarded to the machine, which then
 * closes as if the client had left.
 *
 * ```
 * open ─► leaving (finishing a frame) ─► close frame sent ─► closed or timed out
 * ```
 *
 * If both connections are sockets of the addon, a `SocketBridge` moves the bytes whenever it can, and the
 * byte counts in the record are updated at each tick of the engine.
 */
import { type BridgeOwner, SocketBridge } from "../../sockets/socket-bridge.ts";
import { waitingCopyOf } from "../../sockets/socket-memory.ts";
import { FrameCursor, GOING_AWAY } from "../core/websocket-frames.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { RequestUpload } from "../request/request-upload.ts";
import type { ResponseOutput } from "./response-output.ts";

/** The tunnel of an exchange. It is reused along with the exchange. */
export class Tunnel implements BridgeOwner {
  readonly #context: ExchangeContext;
  readonly #upload: RequestUpload;
  readonly #output: ResponseOutput;
  #frames: FrameCursor | null = null;
  #bridge: SocketBridge | null = null;
  #state: "open" | "leaving" | "closeSent" = "open";
  /** Whether a WebSocket's client has half-closed. */
  #isLeft = false;

  constructor(context: ExchangeContext, upload: RequestUpload, output: ResponseOutput) {
    this.#context = context;
    this.#upload = upload;
    this.#output = output;
  }

  /** Starts the tunnel after a 101 response. */
  start(isWebSocket: boolean): void {
    this.#frames = isWebSocket ? new FrameCursor() : null;
    this.#state = "open";
    this.#isLeft = false;
    const { client, connection } = this.#context;
    this.#bridge = SocketBridge.between(client.socket, connection?.socket, this);
    this.#bridge?.request();
    this.touch();
  }

  /** Releases the closed sockets when the exchange returns to its pool. */
  release(): void {
    this.#bridge = null;
  }

  get frames(): FrameCursor | null {
    return this.#frames;
  }

  get canBridge(): boolean {
    const { client, connection } = this.#context;
    return this.#state === "open" && !client.hasHeld && connection?.isCongested === false;
  }

  bridged(fromClient: number, fromMachine: number): void {
    const { parts, record } = this.#context;
    record.bytesIn += fromClient;
    record.bytesOut += fromMachine;
    parts.settings.observer.progressed(fromClient + fromMachine);
    this.touch();
  }

  /** Forwards bytes from the client, which are valid only during the call. */
  fromClient(bytes: Buffer, start: number, end: number): void {
    this.#context.record.bytesIn += end - start;
    if (!this.#upload.pass(bytes, start, end)) this.#upload.pause();
    this.touch();
    this.#bridge?.request();
  }

  /** Forwards bytes from the machine, which are valid only during the call. */
  fromMachine(bytes: Buffer, start: number, end: number): void {
    // Nothing may follow a close frame (RFC 6455 section 5.5.1).
    if (this.#state === "closeSent") return;
    const stop = this.#follow(bytes, start, end);
    const { client, record } = this.#context;
    record.bytesOut += stop - start;
    const piece = bytes.subarray(start, stop);
    const keepsUp = client.writeCopy?.(piece) ?? client.write(waitingCopyOf(piece));
    if (this.#state === "leaving" && this.#frames?.isAtBoundary) this.#sendCloseFrame();
    this.touch();
    if (keepsUp) this.#bridge?.request();
    else this.#output.pause();
  }

  /** Resumes reading from the machine after the client's write buffer has drained. */
  clientDrained(): void {
    if (!this.#output.isPaused) return;
    this.touch();
    this.#output.resume();
  }

  /** Restarts the idle timeout. */
  touch(): void {
    if (this.#state === "closeSent") return;
    const { client, parts, record } = this.#context;
    client.setDeadline(
      this.#isLeft ? parts.settings.times.halfClosedMs : record.policy.tunnelIdleMs,
    );
  }

  /**
   * Forwards the client's half-close to the machine. A WebSocket then gets a short timeout. Other
   * protocols may continue, like a command that still writes output after its input has ended.
   */
  clientEnded(): void {
    this.#context.connection?.end();
    this.#isLeft = this.#frames !== null;
    this.touch();
  }

  /**
   * Starts closing a WebSocket because the edge or a relay is draining. Other protocols have no close frame,
   * so they continue until the drain times out.
   */
  leave(): void {
    if (this.#frames === null || this.#state !== "open") return;
    this.#bridge?.stop();
    this.#state = "leaving";
    if (this.#frames.isAtBoundary) this.#sendCloseFrame();
  }

  #follow(bytes: Buffer, start: number, end: number): number {
    if (this.#frames === null) return end;
    if (this.#state === "leaving") return this.#frames.toBoundary(bytes, start, end);
    this.#frames.advance(bytes, start, end);
    return end;
  }

  #sendCloseFrame(): void {
    const { client, parts, record } = this.#context;
    this.#state = "closeSent";
    record.bytesOut += GOING_AWAY.length;
    client.write(GOING_AWAY);
    client.setDeadline(parts.settings.times.tunnelCloseMs);
  }
}
