/**
 * Creates TLS contexts in the addon, with the same ciphers and protocol versions as Node's sockets
 * use.
 */
import { DEFAULT_CIPHERS, DEFAULT_MIN_VERSION } from "node:tls";
import type { Binding, ContextOptions } from "./binding.ts";
import { listenerCiphers } from "./cipher-list.ts";
import type { NativeHandle } from "./native-handle.ts";
import { TlsBuffers, TlsHandle } from "./tls-handle.ts";
import { resumptionScopeOf } from "./resumption-scope.ts";
import type {
  SocketHandle,
  TlsCertificate,
  TlsContext,
  TlsCredential,
  TlsIntermediate,
  TlsPeer,
  TlsServer,
  TlsSettings,
  TlsTrust,
} from "./types.ts";
import { LruCache } from "#base/lru-cache.ts";
import { WeakLruCache } from "#base/weak-lru-cache.ts";

/** Creates native TLS servers and client connections. There is one instance per thread. */
export class NativeTls {
  readonly #buffers: TlsBuffers;
  readonly #contextByTrust = new WeakMap<TlsTrust, TlsContext>();
  readonly #credentials = new WeakLruCache<readonly TlsCertificate[], TlsCredential[]>(
    CREDENTIALS_MAX,
    (evicted) => evicted.forEach((credential) => this.#buffers.calls.releaseCredential(credential)),
  );
  /** Parsed intermediates by their PEM. Most certificates share the same few. */
  readonly #intermediates = new LruCache<string, TlsIntermediate>(INTERMEDIATES_MAX);

  constructor(binding: Binding) {
    this.#buffers = new TlsBuffers(binding);
  }

  /** Creates a server with a single context. Each connection gets its certificates separately. */
  createServer(settings: TlsSettings): TlsServer {
    const { minVersion, speaksHttp2, alpn, clientAuthorities, acceptsAnyClient = false } = settings;
    const { calls } = this.#buffers;
    const context = calls.createServerContext({
      ...commonOptions({ minVersion, cipherList: listenerCiphers() }),
      authorities: clientAuthorities,
      verifiesClients: clientAuthorities !== null,
      acceptsAnyClient,
      speaksHttp2,
      speaksPostgres: alpn === "postgresql",
      ignoresAlpn: alpn === "none",
    });
    const parse = (all: readonly TlsCertificate[]) => all.map((one) => this.#parse(one));
    return {
      prepare: ({ certificates, resumptionName }) => ({
        context,
        credentials: this.#credentials.obtain(certificates, parse),
        scope: resumptionScopeOf(resumptionName),
      }),
      secure: (tcp, first, { certificates, resumptionName, isAcmeChallenge, onStep }) =>
        new TlsHandle(this.#buffers, tcp as NativeHandle, {
          context,
          first,
          credentials: this.#credentials.obtain(certificates, parse),
          scope: resumptionScopeOf(resumptionName),
          isAcmeChallenge,
          onStep,
        }),
      setTicketKeys: (keys) => calls.setTicketKeys(context, keys),
    };
  }

  /**
   * Opens a TLS client connection. `dial` is called only after everything that can throw, so no
   * socket leaks.
   */
  connect(dial: () => NativeHandle, peer: TlsPeer, trust: TlsTrust): SocketHandle {
    const context = this.#contextByTrust.getOrInsertComputed(trust, () =>
      this.#buffers.calls.createClientContext({
        ...commonOptions({ minVersion: DEFAULT_MIN_VERSION, cipherList: DEFAULT_CIPHERS }),
        certificates:
          trust.certificate === null
            ? []
            : [Buffer.from(trust.certificate.key + trust.certificate.chain)],
        authorities: Buffer.from(trust.authorities),
        allowsPartialChain: trust.allowsPartialChain,
        acceptsAnyServer: trust.acceptsAnyServer === true,
      }),
    );
    return new TlsHandle(this.#buffers, dial(), { context, peer });
  }

  #parse({ chain, key }: TlsCertificate): TlsCredential {
    const { calls } = this.#buffers;
    const [leaf = "", ...others] = base64BlocksOf(chain);
    const intermediates = others.map((block) =>
      this.#intermediates.obtain(block, () =>
        calls.parseIntermediate(Buffer.from(block, "base64")),
      ),
    );
    const keyDer = Buffer.from(base64BlocksOf(key)[0] ?? "", "base64");
    return calls.createCredential(keyDer, Buffer.from(leaf, "base64"), intermediates);
  }
}

/** Returns the contents of PEM blocks. OpenSSL parses DER several times faster than PEM. */
function base64BlocksOf(pem: string): string[] {
  const parts = pem.split("-----");
  return parts.filter((_part, at) => at > 0 && parts[at - 1]?.startsWith("BEGIN ") === true);
}

function commonOptions({
  minVersion,
  cipherList,
}: {
  readonly minVersion: string;
  readonly cipherList: string;
}): Omit<ContextOptions, "authorities"> {
  const names = cipherList.split(":");
  const ciphers = names.filter((name) => !isSuite(name)).join(":");
  return {
    speaksTls12: minVersion !== "TLSv1.3" && ciphers !== "",
    ciphers,
    cipherSuites: names.filter(isSuite).join(":"),
  };
}

function isSuite(name: string): boolean {
  return /^!?TLS_/.test(name);
}

/** Parsed certificates per thread. Each uses about 8 KiB. */
const CREDENTIALS_MAX = 1_024;
const INTERMEDIATES_MAX = 256;
