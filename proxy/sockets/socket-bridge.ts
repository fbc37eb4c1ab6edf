/**
 * Lets the addon move a tunnel's bytes between two sockets, so that a message does not enter JavaScript.
 *
 * The bridge is only a shortcut. It runs while both sockets are open and have nothing queued. It stops as
 * soon as a send buffer fills, a stream ends or fails, or the owner uses either socket. From then on the
 * owner receives bytes and events as usual, so backpressure and half-close have one implementation.
 * The owner calls `request` whenever it has forwarded bytes itself, which restarts the bridge.
 */
import { BRIDGE_STATE, type TlsCalls } from "./binding.ts";
import { HandleSocket } from "./handle-socket.ts";
import { NativeHandle } from "./native-handle.ts";
import type { Polled, Poller } from "./poller.ts";
import { TlsHandle } from "./tls-handle.ts";

export interface BridgeOwner {
  /** False while the owner holds bytes that it has not written to a socket, or must see every byte. */
  readonly canBridge: boolean;
  /** The WebSocket frame cursor of the machine's bytes, which is up to date whenever the bridge is stopped. */
  readonly frames: BridgeCursor | null;
  /** Called with the byte counts since the previous call, from `Sockets.collectBridged` and `stop`. */
  bridged(fromClient: number, fromMachine: number): void;
}

/** A position that can be copied to and from four numbers. See `native/frame-cursor.h`. */
interface BridgeCursor {
  save(fields: Float64Array, at: number): void;
  restore(fields: Float64Array, at: number): void;
}

/** The bridge of one pair of sockets. It needs no cleanup, because closing either socket stops it. */
export class SocketBridge {
  readonly owner: BridgeOwner;
  readonly #client: HandleSocket;
  readonly #machine: HandleSocket;
  /** The client's side and the machine's side. Null while the bridge is stopped. */
  #sides: readonly [Side, Side] | null = null;
  #isRequested = false;

  private constructor(client: HandleSocket, machine: HandleSocket, owner: BridgeOwner) {
    this.#client = client;
    this.#machine = machine;
    this.owner = owner;
  }

  /** Creates a stopped bridge. Returns null unless both sockets belong to the addon. */
  static between(client: unknown, machine: unknown, owner: BridgeOwner): SocketBridge | null {
    return isNative(client) && isNative(machine) ? new SocketBridge(client, machine, owner) : null;
  }

  /** Starts the bridge at the end of this event-loop iteration, if both sockets are idle then. */
  request(): void {
    if (this.#isRequested || this.#sides !== null) return;
    this.#isRequested = true;
    // Starting inside a batch of events would leave the rest of the batch addressed to the handles.
    setImmediate(() => this.#start());
  }

  /** Returns both sockets to JavaScript, reports the last byte counts and queues any unsent bytes. */
  stop(): void {
    if (this.#sides === null) return;
    const [client, machine] = this.#sides;
    this.#sides = this.#client.bridge = this.#machine.bridge = null;
    const fromClient = client.detach(null);
    const fromMachine = machine.detach(this.owner.frames);
    if (fromClient + fromMachine > 0) this.owner.bridged(fromClient, fromMachine);
    client.flush();
    machine.flush();
  }

  #start(): void {
    this.#isRequested = false;
    const client = this.#sideOf(this.#client);
    const machine = this.#sideOf(this.#machine);
    if (client === null || machine === null || !this.owner.canBridge) return;
    const { calls, bridgeState } = client.poller;
    const { frames } = this.owner;
    frames?.save(bridgeState, BRIDGE_STATE.cursor);
    const status = calls.startBridge(
      client.tcp.fd,
      client.tls,
      machine.tcp.fd,
      machine.tls,
      bridgeState,
      frames === null ? 0 : 1,
      client.tcp.hasUnread || machine.tcp.hasUnread ? 1 : 0,
    );
    // The addon is out of memory, so the owner keeps forwarding the bytes.
    if (status < 0) return;
    client.tcp.lendTo(client);
    machine.tcp.lendTo(machine);
    this.#sides = [client, machine];
    this.#client.bridge = this.#machine.bridge = this;
    client.other = machine;
    machine.other = client;
  }

  #sideOf(socket: HandleSocket): Side | null {
    const handle = socket.idleHandle;
    const parts = handle instanceof TlsHandle ? handle.bridgeParts : { tcp: handle, tls: null };
    if (!(parts?.tcp instanceof NativeHandle) || parts.tcp.bridgePoller === null) return null;
    return new Side(this, socket, {
      poller: parts.tcp.bridgePoller,
      tcp: parts.tcp,
      tls: parts.tls,
      tlsHandle: handle instanceof TlsHandle ? handle : null,
      isClient: socket === this.#client,
    });
  }
}

interface SideParts {
  readonly poller: Poller;
  readonly tcp: NativeHandle;
  readonly tls: TlsCalls | null;
  readonly tlsHandle: TlsHandle | null;
  readonly isClient: boolean;
}

/** One socket of a running bridge. It receives the events that the addon does not handle. */
class Side implements Polled {
  readonly poller: Poller;
  readonly tcp: NativeHandle;
  readonly tls: TlsCalls | null;
  other: Side | null = null;
  readonly #bridge: SocketBridge;
  readonly #socket: HandleSocket;
  readonly #tlsHandle: TlsHandle | null;
  readonly #isClient: boolean;
  #unsent: Buffer | undefined;
  #outcome = 0;

  constructor(bridge: SocketBridge, socket: HandleSocket, parts: SideParts) {
    this.#bridge = bridge;
    this.#socket = socket;
    this.poller = parts.poller;
    this.tcp = parts.tcp;
    this.tls = parts.tls;
    this.#tlsHandle = parts.tlsHandle;
    this.#isClient = parts.isClient;
  }

  ready(flags: number): void {
    this.#bridge.stop();
    this.#reportOutcome();
    if (this.other !== null) this.other.#reportOutcome();
    this.tcp.ready(flags);
  }

  bridged(bytes: number): void {
    this.#bridge.owner.bridged(this.#isClient ? bytes : 0, this.#isClient ? 0 : bytes);
  }

  /** Takes the socket back from the addon, and returns its uncollected byte count. */
  detach(frames: BridgeCursor | null): number {
    const { calls, bridgeState } = this.poller;
    this.#unsent = calls.stopBridge(this.tcp.fd, bridgeState);
    this.#outcome = bridgeState[BRIDGE_STATE.outcome] as number;
    frames?.restore(bridgeState, BRIDGE_STATE.cursor);
    this.poller.set(this.tcp.fd, this.tcp);
    return bridgeState[BRIDGE_STATE.bytes] as number;
  }

  flush(): void {
    if (this.#unsent === undefined || this.#socket.destroyed) return;
    if (this.#tlsHandle === null) this.#socket.write(this.#unsent);
    else this.#tlsHandle.writeEncrypted(this.#unsent);
  }

  /** Reports an error or a close_notify that the addon has consumed, and that no read would find again. */
  #reportOutcome(): void {
    const outcome = this.#outcome;
    this.#outcome = 0;
    if (outcome < 0) this.#socket.handleFailed(outcome);
    else if (outcome > 0 && !this.#socket.destroyed) this.#tlsHandle?.handleCloseNotify();
  }
}

/** Only the addon's handles have a file descriptor. */
function isNative(socket: unknown): socket is HandleSocket {
  return socket instanceof HandleSocket && socket.fd !== undefined;
}
