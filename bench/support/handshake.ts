/**
 * Defines the TLS handshake that the load generators make with every proxy.
 *
 * Like a browser, the client prefers the hybrid ML-KEM key exchange, and also sends an X25519 key share for
 * proxies whose TLS library lacks it. It offers only one cipher, because nginx accepts the client's first one,
 * whereas Patina prefers AES-128.
 */
import { once } from "node:events";
import { connect, createSecureContext, type EphemeralKeyInfo } from "node:tls";

export const CLIENT_CONTEXT = createSecureContext({
  minVersion: "TLSv1.3",
  ecdhCurve: "*X25519MLKEM768:*X25519",
  ciphers: "TLS_AES_128_GCM_SHA256",
});

/** The parameters that every proxy must use. The C generator needs them too. */
export const HANDSHAKE = "TLSv1.3, TLS_AES_128_GCM_SHA256 and an ECDSA P-256 certificate";

/** Connects once, and returns the key exchange. Throws unless the other parameters are those of `HANDSHAKE`. */
export async function verifyHandshake(port: number, servername: string): Promise<string> {
  const options = { secureContext: CLIENT_CONTEXT, rejectUnauthorized: false };
  const socket = connect({ host: "127.0.0.1", port, servername, ...options });
  try {
    await once(socket, "secureConnect", { signal: AbortSignal.timeout(LIMIT_MS) });
    const { nistCurve } = socket.getPeerCertificate();
    const key = nistCurve === undefined ? "a non-ECDSA" : `an ECDSA ${nistCurve}`;
    const found = `${socket.getProtocol()}, ${socket.getCipher().name} and ${key} certificate`;
    if (found !== HANDSHAKE)
      throw new Error(`its handshake used ${found}, instead of ${HANDSHAKE}`);
    return String((socket.getEphemeralKeyInfo() as EphemeralKeyInfo).name);
  } finally {
    socket.destroy();
  }
}

/** Returns a note about the handshakes. `exchanges` has the result of `verifyHandshake` for each proxy. */
export function describeHandshakes(exchanges: ReadonlyMap<string, string>): string {
  const groups = [...Map.groupBy(exchanges.keys(), (proxy) => exchanges.get(proxy))];
  const list = new Intl.ListFormat("en-GB");
  const parts = groups.map(([exchange, proxies]) =>
    groups.length === 1 ? exchange : `${exchange} with ${list.format(proxies)}`,
  );
  return `Full handshakes use ${HANDSHAKE}. The key exchange is ${parts.join(", and ")}.`;
}

const LIMIT_MS = 10_000;
