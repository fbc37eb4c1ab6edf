/** Relays UDP between clients and a port on a loopback address, and drops a share of the datagrams. */
import { createHash } from "node:crypto";
import { type Socket, createSocket } from "node:dgram";
import { once } from "node:events";

interface LossyRelayOptions {
  readonly targetPort: number;
  /** Defaults to 127.0.0.1. */
  readonly targetAddress?: string;
  /** Share of the datagrams to drop, from 0 to 1. */
  readonly loss: number;
  /** Determines which datagrams are dropped. */
  readonly seed?: number;
}

export class LossyRelay implements Disposable {
  /** Can be changed at any time. */
  loss: number;
  /** Applies to the following datagrams. */
  targetPort: number;
  /** Drops only the datagrams that the server sends. */
  passesToServer = false;
  /** Larger datagrams from the server are dropped, as on a path with a small MTU. */
  datagramBytesMax = Infinity;
  /** Size of the latest datagram above QUIC's minimum size that has reached a client. */
  lastLargeBytes = 0;
  /** The latest datagram that a client has sent. */
  lastToServer: Buffer = Buffer.alloc(0);
  /** The source addresses of the server's datagrams. */
  readonly serverAddresses = new Set<string>();
  readonly toServer = { datagrams: 0, bytes: 0, dropped: 0 };
  readonly toClient = { datagrams: 0, bytes: 0, dropped: 0 };
  readonly #options: LossyRelayOptions;
  readonly #front = createSocket(SOCKET);
  /** There is one socket per client port, so that the server can distinguish the clients. */
  readonly #backs = new Map<number, Socket>();

  static async start(options: LossyRelayOptions): Promise<LossyRelay> {
    const relay = new LossyRelay(options);
    await once(relay.#front.bind(0, LOOPBACK), "listening");
    return relay;
  }

  private constructor(options: LossyRelayOptions) {
    this.#options = options;
    this.loss = options.loss;
    this.targetPort = options.targetPort;
    this.#front.on("message", (datagram, { port }) => {
      this.lastToServer = datagram;
      if (this.#shouldDrop("toServer", datagram)) return;
      this.#backOf(port).send(datagram, this.targetPort, options.targetAddress ?? LOOPBACK);
    });
  }

  /** Port to which clients connect. */
  get port(): number {
    return this.#front.address().port;
  }

  /** Gives every client a new source port without notifying it, as a NAT does. */
  rebind(): void {
    for (const socket of this.#backs.values()) socket.close();
    this.#backs.clear();
  }

  [Symbol.dispose](): void {
    this.rebind();
    this.#front.close();
  }

  #backOf(clientPort: number): Socket {
    const known = this.#backs.get(clientPort);
    if (known !== undefined) return known;
    const socket = createSocket(SOCKET).bind(0, LOOPBACK);
    socket.on("message", (datagram, { address }) => {
      this.serverAddresses.add(address);
      if (datagram.length > this.datagramBytesMax) return;
      if (datagram.length > 1_200) this.lastLargeBytes = datagram.length;
      if (!this.#shouldDrop("toClient", datagram)) this.#front.send(datagram, clientPort, LOOPBACK);
    });
    this.#backs.set(clientPort, socket);
    return socket;
  }

  #shouldDrop(direction: "toServer" | "toClient", datagram: Buffer): boolean {
    const counts = this[direction];
    counts.datagrams += 1;
    counts.bytes += datagram.length;
    if (this.passesToServer && direction === "toServer") return false;
    const key = `${this.#options.seed ?? 1} ${direction} ${counts.datagrams}`;
    const isDropped =
      createHash("sha256").update(key).digest().readUInt32LE() < this.loss * 2 ** 32;
    if (isDropped) counts.dropped += 1;
    return isDropped;
  }
}

const LOOPBACK = "127.0.0.1";
const SOCKET = { type: "udp4", recvBufferSize: 4 << 20 } as const;
