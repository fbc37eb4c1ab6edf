/**
 * Holds this host's credentials for relay connections, and identifies the peers at their other ends. There
 * is one instance per thread. After its construction, it never blocks on a file.
 */
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { PatinaConfig } from "../config/config.ts";
import { PeerGate } from "../removals/peer-gate.ts";
import { readCertificate } from "../tls/certificate-files.ts";
import { type Host, HOST_POLICIES, identifyHost } from "../tls/host-verifier.ts";
import type { PeerConnection } from "../tls/peer-check.ts";
import { certificatesIn } from "../tls/pem-files.ts";
import { ReloadingTls } from "../tls/reloading-tls.ts";
import { createUpstreamTls, type UpstreamTls } from "../tls/upstream-tls.ts";
import { RELAY_SERVER_NAME } from "./protocol.ts";

export class RelayPeers {
  readonly tls: ReloadingTls;
  /** Called for each step of a handshake, so that the watchdog does not take a burst of them for a stall. */
  readonly onProgress: () => void;
  readonly #gate: PeerGate;

  /** Throws `CERTIFICATE_UNREADABLE`. */
  constructor(
    config: PatinaConfig,
    stateFolder: string,
    log: Logger,
    onProgress = (): void => undefined,
  ) {
    this.onProgress = onProgress;
    this.#gate = new PeerGate(HOST_POLICIES.relay, stateFolder, config);
    try {
      this.tls = this.#watchCredentials(credentialFilesOf(config), log);
    } catch (error) {
      this.#gate.close();
      throw error;
    }
  }

  /**
   * Returns the host with this DER certificate, or null if it is not a current host of the cluster. The
   * caller checks its role or name. The connection is closed if the host is removed later.
   */
  admit(connection: PeerConnection, der: Uint8Array | undefined): Host | null {
    this.onProgress();
    return this.#gate.admit(connection, der);
  }

  /** Closes the connections whose peer presented a certificate that has expired since. */
  closeExpired(): void {
    this.#gate.closeExpired();
  }

  close(): void {
    this.tls.close();
    this.#gate.close();
  }

  #watchCredentials(files: ReturnType<typeof credentialFilesOf>, log: Logger): ReloadingTls {
    return new ReloadingTls({
      peers: "relays",
      files: [files.ca_file, files.cert_file, files.key_file],
      errorPrefix: "the relay cannot use this host's certificate",
      log,
      load: (read): UpstreamTls => {
        const authorities = certificatesIn(files.ca_file, read);
        const trust = {
          authorities: authorities.join(""),
          allowsPartialChain: false,
          certificate: readCertificate(files, read),
          // A restricted host's certificate chains to nothing, so `admit` verifies hosts instead.
          acceptsAnyServer: true,
        };
        const tls = createUpstreamTls(trust, RELAY_SERVER_NAME);
        this.#gate.setAuthorities(authorities);
        return tls;
      },
    });
  }
}

/** A host presents its client certificate at both ends, because a restricted host has no other. */
export function credentialFilesOf({ uplink, gossip: { tls } }: PatinaConfig) {
  return uplink ?? { ca_file: tls?.ca_file ?? "", cert_file: "", key_file: "", ...tls?.client };
}

/** Throws `CONFIG_INVALID` if the relay is enabled, but this host has no signer's certificate for its name. */
export function assertRelayCertificate(config: PatinaConfig): void {
  if (config.relay.mode === "off") return;
  const { cert_file, ca_file } = credentialFilesOf(config);
  const { node } = config.replica;
  const authorities = certificatesIn(ca_file);
  const names = certificatesIn(cert_file).flatMap((one) => {
    const host = identifyHost(one, HOST_POLICIES.relay, authorities);
    return host.ok ? [host.value.name] : [];
  });
  if (names.includes(node)) return;
  const [name] = names;
  throw new PatinaError(
    "CONFIG_INVALID",
    name === undefined
      ? `relay.mode: ${cert_file} is not a signer's certificate for ${node}; run patina join, or set the mode to "off"`
      : `replica.node is ${node}, but the relay's certificate ${cert_file} is for ${name}; restore that name, because a host with the relay cannot be renamed`,
  );
}
