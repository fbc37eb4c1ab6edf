/**
 * Implements `Sockets` with the native addon, which avoids Node's overhead on every read, write and
 * connection.
 */
import type { Server } from "node:net";
import { getSystemErrorName } from "node:util";
import { PatinaError } from "#base/errors.ts";
import type { Place } from "../../routing/types.ts";
import { type Binding, loadBinding } from "./binding.ts";
import { KEEPALIVE_SECONDS } from "./keepalive.ts";
import { AGAIN, NativeHandle } from "./native-handle.ts";
import { NativeTls } from "./native-tls.ts";
import { listeningHandleOf } from "./node-sockets.ts";
import { type Polled, Poller } from "./poller.ts";
import type {
  AcceptOptions,
  SocketHandle,
  Sockets,
  TcpState,
  TlsPeer,
  TlsServer,
  TlsSettings,
  TlsTrust,
} from "./types.ts";

/** Create one per thread. Its sockets are closed when the thread exits. */
export class NativeSockets implements Sockets {
  readonly name = "native";
  readonly tcp: TcpState;
  readonly #binding: Binding;
  readonly #poller: Poller;
  #tls: NativeTls | undefined;

  /** Throws if the addon cannot be loaded. */
  constructor(addonPath: string) {
    this.tcp = this.#binding = loadBinding(addonPath);
    this.#poller = new Poller(this.#binding);
  }

  accept(server: Server, options: AcceptOptions): () => void {
    try {
      return this.acceptShared(listeningHandleOf(server).fd, options);
    } finally {
      // Node has bound the socket, but must not accept connections from it.
      server.close();
    }
  }

  acceptShared(listening: number, options: AcceptOptions): () => void {
    const poller = this.#poller;
    const fd = poller.calls.listen(listening, options.delaysAck ? 1 : 0);
    if (fd < 0) throw new PatinaError("LISTEN_FAILED", `cannot listen: ${getSystemErrorName(fd)}`);
    // Accepted sockets inherit the option.
    this.tcp.setKeepAlive(fd, KEEPALIVE_SECONDS);
    const acceptor = new Acceptor(poller, fd, options);
    return () => acceptor.stop();
  }

  afterTurn(then: () => void): void {
    this.#poller.afterTurn(then);
  }

  collectBridged(): void {
    this.#poller.collectBridged();
  }

  createTlsServer(settings: TlsSettings): TlsServer {
    return (this.#tls ??= new NativeTls(this.#binding)).createServer(settings);
  }

  readonly connect = ({ host, port, sourceIp = "" }: Place): NativeHandle =>
    new NativeHandle(this.#poller, this.#poller.calls.connect(host, port, sourceIp), host, true);

  readonly connectTls = (peer: TlsPeer, trust: TlsTrust): SocketHandle =>
    (this.#tls ??= new NativeTls(this.#binding)).connect(() => this.connect(peer), peer, trust);
}

/**
 * Accepts connections in adaptive batches: each event-loop iteration tries one more than the
 * previous one found. An `accept` that finds nothing costs nearly as much as one that succeeds, and
 * one iteration per connection would cost more still.
 */
class Acceptor implements Polled {
  readonly #poller: Poller;
  readonly #options: AcceptOptions;
  #fd: number;
  #expected = 1;

  constructor(poller: Poller, fd: number, options: AcceptOptions) {
    this.#poller = poller;
    this.#fd = fd;
    this.#options = options;
    poller.set(fd, this);
  }

  ready(): void {
    const poller = this.#poller;
    let count = 0;
    for (; count < this.#expected && this.#fd >= 0; count += 1) {
      const fd = poller.calls.accept(this.#fd);
      if (fd === AGAIN) break;
      if (fd < 0) this.#options.onAcceptError(fd);
      else
        this.#options.onConnection(
          new NativeHandle(poller, fd, poller.calls.acceptedHost(), false),
        );
    }
    this.#expected = count < this.#expected ? Math.max(1, count) : Math.min(count + 1, ACCEPTS_MAX);
  }

  stop(): void {
    if (this.#fd < 0) return;
    this.#poller.set(this.#fd, null);
    this.#poller.calls.stopListening(this.#fd);
    this.#fd = -1;
  }
}

/**
 * Maximum number of accepts per event-loop iteration, so that existing connections keep being
 * served.
 */
const ACCEPTS_MAX = 32;
