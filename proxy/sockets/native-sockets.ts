/**
 * Implements `Sockets` with the native addon, which avoids Node's overhead on every read, write and
 * connection.
 */
import type { Server } from "node:net";
import { constants } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { getSystemErrorName } from "node:util";
import { PatinaError } from "#base/errors.ts";
import type { Place } from "#routing/types.ts";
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
  readonly #acceptors = new Set<Acceptor>();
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
    this.#acceptors.add(acceptor);
    return () => {
      this.#acceptors.delete(acceptor);
      acceptor.stop();
    };
  }

  async refuse(spared: readonly string[], handshakeMs: number): Promise<void> {
    const own = () =>
      [...this.#acceptors].filter(
        ({ fd, name }) => fd >= 0 && name !== undefined && !spared.includes(name),
      );
    // A client whose SYN is dropped sends it again and is then refused, so it tries the next address.
    // A client that is reset after its handshake does not.
    const dropping = own().filter(({ fd }) => this.#binding.dropHandshakes(fd) === 1);
    if (dropping.length > 0 && handshakeMs > 0) await sleep(handshakeMs);
    for (const acceptor of own()) {
      acceptor.accept(QUEUED_MAX);
      if (acceptor.fd >= 0) this.#binding.shutDownListener(acceptor.fd);
      acceptor.stop();
    }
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
  readonly name: string | undefined;
  /** The listening descriptor, or -1 after `stop`. */
  fd: number;
  readonly #poller: Poller;
  readonly #options: AcceptOptions;
  #expected = 1;

  constructor(poller: Poller, fd: number, options: AcceptOptions) {
    this.#poller = poller;
    this.name = options.name;
    this.fd = fd;
    this.#options = options;
    poller.set(fd, this);
  }

  ready(): void {
    const count = this.accept(this.#expected);
    this.#expected = count < this.#expected ? Math.max(1, count) : Math.min(count + 1, ACCEPTS_MAX);
  }

  /** Accepts up to `countMax` queued connections, and returns their number. */
  accept(countMax: number): number {
    const poller = this.#poller;
    let count = 0;
    for (; count < countMax && this.fd >= 0; count += 1) {
      const fd = poller.calls.accept(this.fd);
      if (fd === AGAIN) break;
      if (fd === NOT_LISTENING) this.stop();
      else if (fd < 0) this.#options.onAcceptError(fd);
      else
        this.#options.onConnection(
          new NativeHandle(poller, fd, poller.calls.acceptedHost(), false),
        );
    }
    return count;
  }

  stop(): void {
    if (this.fd < 0) return;
    this.#poller.set(this.fd, null);
    this.#poller.calls.stopListening(this.fd);
    this.fd = -1;
  }
}

/**
 * Maximum number of accepts per event-loop iteration, so that existing connections keep being
 * served.
 */
const ACCEPTS_MAX = 32;
/** More than an accept queue holds. */
const QUEUED_MAX = 8192;
/** The result of `accept` after another thread or process has shut down the socket. */
const NOT_LISTENING = -constants.errno.EINVAL;
