/** Publishes TCP services on a `TestEdge`, and connects to them. */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { encodeTcpService, type TcpMode } from "#model/rows/tcp-claims.ts";
import { type MachineFacts, machineRows, rowOf } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import type { TestEdge } from "./test-edge.ts";
import type { TestStack } from "./test-stack.ts";

/** The `[proxy]` section of an edge with one claimable port, which `tcpPortOf` returns. */
export const ONE_PORT = { threads: 1, tcp: { ports: [0], host: "127.0.0.1" } };

/** Returns the first port of `[proxy.tcp]`. */
export function tcpPortOf(edge: TestEdge): number {
  return edge.portByListener.get("TCP") ?? 0;
}

/** Returns a row that leads a hostname or port claim to the TCP service `web` of an app. */
export function claimRow(hostname: string, mode: TcpMode = "terminate", app = "a"): RowChange {
  const service = `${app}/${encodeTcpService({ mode, name: "web" })}`;
  return rowOf("hostnames", [hostname], { hostname, app_id: app, service });
}

/** Starts a server whose connections can be half-closed, and returns the rows of a machine for it. */
export async function tcpMachine(
  stack: TestStack,
  id: string,
  serve: (socket: Socket) => void,
  facts: MachineFacts = {},
): Promise<RowChange[]> {
  const server = createServer({ allowHalfOpen: true, noDelay: true }, (socket) => {
    stack.defer(() => void socket.destroy());
    // Tests reset connections on purpose, and observe that through `close`.
    socket.on("error", () => undefined);
    serve(socket);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => void server.close());
  const { port } = server.address() as AddressInfo;
  return machineRows(id, { protocol: "tcp", ...facts, port });
}

/** Records what a socket receives, and how its input ends. */
export class Peer<Kind extends Socket = Socket> {
  readonly socket: Kind;
  /** Resolves with `end` after a FIN, and otherwise with the error's code. */
  readonly outcome: Promise<string>;
  readonly #chunks: Buffer[] = [];
  #length = 0;

  constructor(socket: Kind) {
    this.socket = socket;
    socket.on("data", (bytes: Buffer) => {
      this.#chunks.push(bytes);
      this.#length += bytes.length;
    });
    this.outcome = new Promise((resolve) => {
      socket.on("end", () => resolve("end"));
      socket.on("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    });
  }

  get bytes(): Buffer {
    return Buffer.concat(this.#chunks);
  }

  /** Waits for at least `length` bytes or the end of the input, and returns everything received. */
  async text(length = Infinity): Promise<string> {
    let hasEnded = false;
    const ended = this.outcome.then(() => (hasEnded = true));
    while (this.#length < length && !hasEnded) {
      await Promise.race([ended, new Promise((resolve) => this.socket.once("data", resolve))]);
    }
    return this.bytes.toString("latin1");
  }
}

/** Connects to a port of 127.0.0.1 with a socket that can be half-closed. */
export function dialPeer(stack: TestStack, port: number): Peer {
  const socket = connect({ port, host: "127.0.0.1", allowHalfOpen: true, noDelay: true });
  stack.defer(() => void socket.destroy());
  return new Peer(socket);
}

/** Returns the value of the series of a metric whose only label has this value. */
export function countOf(edge: TestEdge, name: string, label: string): number {
  const metric = edge.metrics.snapshot().find(({ declaration }) => declaration.name === name);
  return metric?.series.find(({ labels }) => Object.values(labels).includes(label))?.value ?? NaN;
}
