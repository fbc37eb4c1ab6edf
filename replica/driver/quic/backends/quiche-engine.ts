/** The default TLS backend. quiche's native binding implements the connection interface in `engine.ts`. */
import type { Config } from "@matrixai/quic/native/index.js";
import { pemError, type TransportCertificates } from "../../certificates/certificate-check.ts";
import { MAX_ACK_DELAY_MS } from "../delayed-ack.ts";
import type { Engine } from "./engine.ts";
import type { TransportSettings } from "../options.ts";
import type { Quiche } from "./quiche-binding.ts";
import { resetToken, tokenNumber } from "../stateless.ts";
import {
  CONNECTION_WINDOW,
  DATAGRAM_QUEUE,
  STREAM_WINDOW,
  STREAM_WINDOW_MAX,
  tlsParametersOf,
  type TlsRole,
} from "../tls-parameters.ts";

/** Creates a backend that uses these certificates. Throws `TRANSPORT_TLS` if they are unusable. */
export function createQuicheEngine(
  quiche: Quiche,
  certificates: TransportCertificates,
  settings: TransportSettings,
): Engine {
  const { verifyPeer, resetSecret, ...roles } = tlsParametersOf(certificates, settings);
  const shared = { authoritiesPem: certificates.authoritiesPem, settings };
  const server = createConfig(quiche, roles.server, shared);
  const client = createConfig(quiche, roles.client, shared);
  return {
    name: "quiche",
    resetSecret,
    verifyPeer,
    // Pass no server name. It would be sent as SNI, which must not be an IP address.
    connect: ({ id, local, remote }) => quiche.Connection.connect(null, id, local, remote, client),
    accept: ({ id, local, remote }) => {
      server.setStatelessResetToken(tokenNumber(resetToken(resetSecret, id)));
      return quiche.Connection.accept(id, null, local, remote, server);
    },
    withoutAlpn: () => null,
  };
}

function createConfig(
  quiche: Quiche,
  { pems, checksPeer, protocols, streamsBidi, streamsUni }: TlsRole,
  { authoritiesPem, settings }: { authoritiesPem: string | null; settings: TransportSettings },
): Config {
  try {
    const config = quiche.Config.withBoringSslCtx(
      checksPeer,
      false,
      authoritiesPem === null ? null : Buffer.from(authoritiesPem),
      pems === null ? null : [Buffer.from(pems.keyPem)],
      pems === null ? null : [Buffer.from(pems.certificatePem)],
      SIGNATURE_ALGORITHMS,
    );
    setTransportParameters(config, settings);
    config.setApplicationProtos(protocols);
    config.setInitialMaxStreamsBidi(streamsBidi);
    config.setInitialMaxStreamsUni(streamsUni);
    return config;
  } catch (thrown) {
    throw pemError("the TLS library rejected the certificates", thrown);
  }
}

function setTransportParameters(config: Config, settings: TransportSettings): void {
  config.setMaxIdleTimeout(settings.idleTimeoutMs);
  config.setMaxAckDelay(MAX_ACK_DELAY_MS);
  config.setMaxSendUdpPayloadSize(settings.maxUdpPayload);
  config.setMaxRecvUdpPayloadSize(UDP_PAYLOAD_MAX);
  config.setInitialMaxData(CONNECTION_WINDOW);
  config.setMaxConnectionWindow(CONNECTION_WINDOW);
  config.setInitialMaxStreamDataBidiLocal(STREAM_WINDOW);
  config.setInitialMaxStreamDataBidiRemote(STREAM_WINDOW);
  config.setInitialMaxStreamDataUni(STREAM_WINDOW);
  config.setMaxStreamWindow(STREAM_WINDOW_MAX);
  config.setDisableActiveMigration(true);
  // Pacing needs each packet's send time, which the binding only exposes as an opaque object.
  config.enablePacing(false);
  config.enableDgram(true, DATAGRAM_QUEUE, DATAGRAM_QUEUE);
  config.grease(false);
}

/** The accepted signature algorithms, the same as Corrosion's. */
const SIGNATURE_ALGORITHMS = [
  "ecdsa_secp256r1_sha256",
  "ecdsa_secp384r1_sha384",
  "ed25519",
  "rsa_pss_rsae_sha256",
  "rsa_pss_rsae_sha384",
  "rsa_pss_rsae_sha512",
  "rsa_pkcs1_sha256",
  "rsa_pkcs1_sha384",
  "rsa_pkcs1_sha512",
].join(":");

/** Largest possible UDP payload: 65535 bytes minus the UDP header. */
const UDP_PAYLOAD_MAX = 65_527;
