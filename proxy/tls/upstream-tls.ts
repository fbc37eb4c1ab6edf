/**
 * TLS settings for connections to HTTPS machines. Certificates are verified against the operator's
 * CA file or the system's CAs, for the configured server name, the service's DNS name or the dialled
 * address.
 */
import { hash } from "node:crypto";
import { isIP } from "node:net";
import { createSecureContext, type SecureContext } from "node:tls";
import type { FileReader } from "#base/file-watch.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { PeerCheck } from "./peer-check.ts";
import { certificatesIn } from "./pem-files.ts";
import type { TlsTrust } from "../sockets/types.ts";

/** The settings for outgoing TLS connections. */
export interface UpstreamTls {
  /** The trusted CAs and the client certificate. Null selects the system's CAs. */
  readonly trust: TlsTrust | null;
  /** The equivalent of `trust` for Node's sockets. */
  readonly secureContext: SecureContext;
  /** Any certificate is accepted. Requires `trust` to be null. */
  readonly skipsVerification?: true;
  /** SHA-256 digests in hexadecimal, one of which the certificate must have. See `matchesFingerprint`. */
  readonly fingerprints?: readonly string[] | undefined;
  /** Further check of a peer whose certificate has been verified. */
  readonly admitPeer?: PeerCheck | undefined;
  /** Host name to send by SNI, if any. */
  readonly serverName: string | undefined;
  /** Host name or IP address that the certificate must have. Defaults to the dialled address. */
  readonly identity: string | undefined;
  /** An IP address that the certificate may have instead of `identity`. */
  readonly otherIdentity?: string | undefined;
}

/**
 * Creates the settings. Throws if OpenSSL rejects them, for example if the key does not match the
 * certificate.
 */
export function createUpstreamTls(trust: TlsTrust | null, name?: string): UpstreamTls {
  const names = peerNamesOf(name);
  if (trust === null) return { trust, secureContext: createSecureContext(), ...names };
  const { authorities: ca, allowsPartialChain: allowPartialTrustChain, certificate } = trust;
  const own = certificate === null ? {} : { cert: certificate.chain, key: certificate.key };
  const secureOptions = SSL_OP_NO_TX_CERTIFICATE_COMPRESSION;
  const secureContext = createSecureContext({ ca, allowPartialTrustChain, secureOptions, ...own });
  return { trust, secureContext, ...names };
}

/** Stops OpenSSL from compressing the certificate in every handshake. Node does not export this option. */
const SSL_OP_NO_TX_CERTIFICATE_COMPRESSION = 2 ** 32;

/**
 * Makes a service's DNS name the default for SNI and verification. A private CA's certificate for the IP
 * address is accepted too. A public CA's is not, because a forged DNS answer could then choose the peer.
 */
export function withServerName(
  tls: UpstreamTls,
  { host, serverName }: { readonly host: string; readonly serverName?: string | undefined },
): UpstreamTls {
  if (serverName === undefined || tls.identity !== undefined) return tls;
  const isPrivateCa = tls.trust !== null || RESERVED_NETWORKS.has(host);
  return { ...tls, ...peerNamesOf(serverName), otherIdentity: isPrivateCa ? host : undefined };
}

/** The private, loopback and documentation addresses of RFC 6890, which no public CA may certify. */
const RESERVED_NETWORKS = new NetworkSet(
  (
    "10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 172.16.0.0/12 192.0.2.0/24 192.168.0.0/16 198.18.0.0/15" +
    " 198.51.100.0/24 203.0.113.0/24 ::1 2001:db8::/32 fc00::/7"
  ).split(" "),
);

/** The app setting `upstream_tls`. */
export interface AppTls {
  readonly server_name?: string;
  /** Certificates in PEM. */
  readonly ca?: string;
  /** SHA-256 digests of the accepted certificates, which replace the checks of issuer, name and dates. */
  readonly fingerprint?: readonly string[];
}

/** Returns the settings for an app's machines. They inherit nothing from `proxy.upstream_tls`. */
export function upstreamTlsOfApp(setting: AppTls): UpstreamTls {
  return TLS_BY_SETTING.getOrInsertComputed(setting, ({ ca, fingerprint, server_name: name }) => {
    if (fingerprint !== undefined)
      return {
        ...createUpstreamTls(null, name),
        skipsVerification: true,
        fingerprints: fingerprint,
      };
    const trust =
      ca === undefined ? null : { authorities: ca, allowsPartialChain: true, certificate: null };
    return createUpstreamTls(trust, name);
  });
}

/** Returns whether a peer's DER certificate has one of the fingerprints. Call it before sending any data. */
export function matchesFingerprint(
  fingerprints: readonly string[],
  certificate: Uint8Array | undefined,
): boolean {
  return certificate !== undefined && fingerprints.includes(hash("sha256", certificate));
}

const TLS_BY_SETTING = new WeakMap<AppTls, UpstreamTls>();

/** SNI carries only a DNS name without a trailing dot (RFC 6066 section 3); Node throws for an address. */
function peerNamesOf(name: string | undefined): Pick<UpstreamTls, "serverName" | "identity"> {
  const identity = name?.replace(/^\[(.*)\]$/, "$1").replace(/\.$/, "");
  const isDnsName = identity !== undefined && isIP(identity) === 0 && DNS_NAME.test(identity);
  return { identity, serverName: isDnsName ? identity : undefined };
}

const DNS_NAME = /^[!-~]{1,253}$/;

/** Builds the settings from `proxy.upstream_tls`. Throws if its CA file cannot be used. */
export function upstreamTlsOf(
  section: { readonly ca_file?: string | undefined; readonly server_name?: string | undefined },
  read?: FileReader,
): UpstreamTls {
  const { ca_file, server_name } = section;
  if (ca_file === undefined) return createUpstreamTls(null, server_name);
  const authorities = certificatesIn(ca_file, read).join("");
  // Allow partial chains, so that an intermediate CA or a machine's own certificate works as the
  // trust anchor.
  return createUpstreamTls(
    { authorities, allowsPartialChain: true, certificate: null },
    server_name,
  );
}
