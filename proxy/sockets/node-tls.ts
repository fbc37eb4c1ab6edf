/**
 * Server-side TLS without the addon. Node cannot set several certificates on a connection, so each set
 * of certificates has a separate `tls.Server`, from a bounded cache.
 */
import { constants, randomBytes } from "node:crypto";
import type { Socket } from "node:net";
import { createServer, type Server } from "node:tls";
import { WeakLruCache } from "#base/weak-lru-cache.ts";
import { listenerCiphers } from "./cipher-list.ts";
import type { NodeHandle } from "./node-handle.ts";
import { SESSION_ID_CONTEXT } from "./resumption-scope.ts";
import type {
  SocketHandle,
  TlsCertificate,
  TlsHandshake,
  TlsServer,
  TlsSettings,
} from "./types.ts";

export class NodeTlsServer implements TlsServer {
  readonly #settings: TlsSettings;
  readonly #resuming = new WeakLruCache<readonly TlsCertificate[], Server>(SERVERS_MAX);
  /** Node can disable tickets only for a complete server, so handshakes without resumption have separate ones. */
  readonly #ticketless = new WeakLruCache<readonly TlsCertificate[], Server>(SERVERS_MAX);
  readonly #handleByStream = new WeakMap<Socket, NodeHandle>();
  #ticketKeys: Buffer = randomBytes(KEY_BYTES);

  constructor(settings: TlsSettings) {
    this.#settings = settings;
  }

  secure(handle: SocketHandle, first: Buffer, handshake: TlsHandshake): SocketHandle {
    const servers = handshake.resumptionName === null ? this.#ticketless : this.#resuming;
    const server = servers.obtain(handshake.certificates, () => this.#create(handshake));
    const stream = (handle as NodeHandle).toStream();
    this.#handleByStream.set(stream, handle as NodeHandle);
    if (first.length > 0) stream.unshift(first);
    server.emit("connection", stream);
    // Node has just queued the processing of `first` in the same way.
    if (handshake.onStep !== undefined) process.nextTick(handshake.onStep);
    return handle;
  }

  setTicketKeys(keys: Buffer): void {
    this.#ticketKeys = keys;
  }

  #create({ certificates, resumptionName, isAcmeChallenge }: TlsHandshake): Server {
    const { minVersion, speaksHttp2, alpn, clientAuthorities: ca } = this.#settings;
    const { acceptsAnyClient = false } = this.#settings;
    const http = [...(speaksHttp2 ? ["h2"] : []), "http/1.1", "http/1.0"];
    const protocols = alpn === undefined ? http : alpn === "none" ? undefined : [alpn];
    const server = createServer({
      cert: certificates.map(({ chain }) => chain),
      key: certificates.map(({ key }) => key),
      minVersion,
      // The caller expects that a client which offers TLS 1.3 gets it, whatever Node's flags are.
      maxVersion: "TLSv1.3",
      ciphers: listenerCiphers(),
      ALPNProtocols: isAcmeChallenge ? ["acme-tls/1"] : protocols,
      // The caller enforces its own handshake timeout.
      handshakeTimeout: TIMER_MS_MAX,
      // Node binds each session to this value and to the client's server name.
      sessionIdContext: SESSION_ID_CONTEXT,
      ...(resumptionName === null ? { secureOptions: constants.SSL_OP_NO_TICKET } : {}),
      ...(ca === null ? {} : { requestCert: true, rejectUnauthorized: !acceptsAnyClient, ca }),
    });
    const context = contextOf(server);
    if (acceptsAnyClient) context.setAllowPartialTrustChain();
    context.enableTicketKeyCallback();
    context.onticketkeycallback = (name, _iv, isNew) => this.#ticketKeyFor(isNew ? null : name);
    server.on("secureConnection", (tls) => {
      const { _parent: stream } = tls as unknown as { readonly _parent: Socket };
      this.#handleByStream.get(stream)?.useTls(tls);
    });
    server.on("tlsClientError", (_error, tls) => tls.destroy());
    return server;
  }

  /** Returns the key with this name, or the key for a new ticket if `name` is null. */
  #ticketKeyFor(name: Buffer | null): TicketKey {
    const part = (at: number): Buffer => this.#ticketKeys.subarray(at, at + PART_BYTES);
    const secretsAt = (at: number) => [part(at + PART_BYTES), part(at + 2 * PART_BYTES)] as const;
    if (name === null) return [1, ...secretsAt(0), part(0), randomBytes(PART_BYTES)];
    for (let at = 0; at < this.#ticketKeys.length; at += KEY_BYTES) {
      // Always renew, because TLS 1.3 clients use each ticket only once.
      if (part(at).equals(name)) return [2, ...secretsAt(at)];
    }
    // Node requires keys even when the result is "not found".
    return [0, ...secretsAt(0)];
  }
}

/** The result is 1 on success, 2 if the ticket is valid but needs renewal, and 0 if there is no key. */
type TicketKey = [result: 0 | 1 | 2, hmac: Buffer, aes: Buffer, name?: Buffer, iv?: Buffer];

/** Node's internal TLS context. The public API allows only one ticket key per server. */
interface InternalContext {
  setAllowPartialTrustChain(): void;
  enableTicketKeyCallback(): void;
  onticketkeycallback: (name: Buffer, iv: Buffer, isNew: boolean) => TicketKey;
}

function contextOf(server: Server): InternalContext {
  const { _sharedCreds: shared } = server as unknown as {
    readonly _sharedCreds: { readonly context: InternalContext };
  };
  return shared.context;
}

/** Servers in each of a listener's two caches. Each uses about 32 KiB. */
const SERVERS_MAX = 1_024;
const PART_BYTES = 16;
const KEY_BYTES = 3 * PART_BYTES;
const TIMER_MS_MAX = 0x7fff_ffff;
