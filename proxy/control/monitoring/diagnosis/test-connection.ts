/** Opens and closes one connection, without sending any application data. */
import { once } from "node:events";
import { connect } from "node:net";
import type { Duplex } from "node:stream";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { errorText } from "#base/errors.ts";
import { withinLimit } from "#base/time-limit.ts";
import { connectOptionsOf } from "#model/rows/service-via.ts";
import { identityError } from "../../../sockets/peer-identity.ts";
import { matchesFingerprint, type UpstreamTls } from "../../../tls/upstream-tls.ts";

export interface ConnectionFailure {
  readonly kind: "refused" | "unreachable" | "tls";
  readonly text: string;
  /** Whether the peer's certificate has neither a trusted CA nor a listed fingerprint. */
  readonly isUntrusted?: boolean;
}

/**
 * Returns null if the connection, and with `tls` its handshake, succeeds. With `relayed`, the handshake uses
 * that open connection instead of a new one.
 */
export async function testConnection(
  { host, port }: { readonly host: string; readonly port: number },
  tls: UpstreamTls | null,
  relayed?: Duplex,
): Promise<ConnectionFailure | null> {
  if (relayed !== undefined && tls === null) return null;
  const socket =
    tls === null
      ? connect(connectOptionsOf({ host, port }))
      : connectTls({
          ...connectOptionsOf({ host, port }),
          ...(relayed && { socket: relayed }),
          secureContext: tls.secureContext,
          servername: tls.serverName,
          rejectUnauthorized: tls.skipsVerification !== true,
          checkServerIdentity: (_name, certificate) =>
            identityError(certificate, tls.identity ?? host, tls.otherIdentity),
        });
  const timer = setTimeout(
    () => socket.destroy(new Error(`no response within ${TIMEOUT_MS / 1_000} s`)),
    TIMEOUT_MS,
  );
  let kind: ConnectionFailure["kind"] = "unreachable";
  try {
    if (relayed === undefined) await once(socket, "connect");
    if (tls === null) return null;
    kind = "tls";
    await once(socket, "secureConnect");
    clearTimeout(timer);
    const certificate = (socket as TLSSocket).getPeerX509Certificate();
    if (tls.fingerprints && !matchesFingerprint(tls.fingerprints, certificate?.raw)) {
      const text = `the certificate's fingerprint ${certificate?.fingerprint256} is not in upstream_tls`;
      return { kind, text, isUntrusted: true };
    }
    if (!tls.trust?.certificate) return null;
    // In TLS 1.3, a server rejects the client's certificate after the client has finished its handshake.
    const closed = await withinLimit(once(socket.resume(), "close"), REJECTION_MS, null);
    return closed && { kind, text: "the peer has rejected this edge's certificate" };
  } catch (error) {
    const { code, reason = errorText(error) } = error as { code?: string; reason?: string };
    if (code === "ECONNREFUSED") return { kind: "refused", text: "connection refused" };
    if (kind !== "tls") return { kind, text: reason };
    const text = `the TLS handshake failed: ${reason}`;
    return { kind, text, isUntrusted: UNTRUSTED.test(code ?? "") };
  } finally {
    clearTimeout(timer);
    socket.destroy();
  }
}

/** Returns the advice for a machine whose TLS handshake has failed. */
export function tlsRemedyOf({ isUntrusted }: ConnectionFailure): string {
  return isUntrusted === true
    ? "Trust the certificate with `upstream_tls: {fingerprint: SHA256}` or, in a file, `upstream_tls: {ca_file: PATH}`. The protocol https-unverified accepts any certificate"
    : 'Use the protocol "http" if the app has no TLS. Otherwise, set its CA and name in `upstream_tls`';
}

const UNTRUSTED = /SELF_SIGNED|^UNABLE_TO_(?:GET_ISSUER|VERIFY_LEAF)/;
/** Allows for two lost SYN packets. */
const TIMEOUT_MS = 4_000;
/** Exceeds the round-trip time between any two regions. */
const REJECTION_MS = 500;
