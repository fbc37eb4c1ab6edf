/**
 * How machines that speak HTTPS are dialled: always verified, against an authority of the
 * operator's or the system's, by a name of the config's or the address that was dialled.
 */
import { createSecureContext, type SecureContext } from "node:tls";
import { errorText, PatinaError } from "#base/errors.ts";
import { certificatesIn } from "../listeners/pem-files.ts";
import type { TlsTrust } from "../sockets/types.ts";

/** What every dial over TLS is made with. */
export interface UpstreamTls {
  /** Null = the system's authorities. */
  readonly trust: TlsTrust | null;
  /** The same for Node's sockets. */
  readonly secureContext: SecureContext;
  /** Asked for and verified; undefined = the address must be in the certificate. */
  readonly serverName: string | undefined;
}

/** Throws where OpenSSL refuses it: a key that is not the certificate's, say. */
export function createUpstreamTls(trust: TlsTrust | null, serverName?: string): UpstreamTls {
  if (trust === null) return { trust, secureContext: createSecureContext(), serverName };
  const { authorities: ca, allowsPartialChain: allowPartialTrustChain, certificate } = trust;
  const own = certificate === null ? {} : { cert: certificate.chain, key: certificate.key };
  const secureContext = createSecureContext({ ca, allowPartialTrustChain, ...own });
  return { trust, secureContext, serverName };
}

/** Reads the config's section. Throws `CERTIFICATE_UNREADABLE` naming the key. */
export function upstreamTlsOf(section: {
  readonly ca_file?: string | undefined;
  readonly server_name?: string | undefined;
}): UpstreamTls {
  const { ca_file, server_name } = section;
  try {
    if (ca_file === undefined) return createUpstreamTls(null, server_name);
    const authorities = certificatesIn(ca_file).join("");
    // Who names an intermediate authority, or a machine's own certificate, means just that one.
    return createUpstreamTls(
      { authorities, allowsPartialChain: true, certificate: null },
      server_name,
    );
  } catch (error) {
    throw new PatinaError(
      "CERTIFICATE_UNREADABLE",
      `proxy.upstream_tls.ca_file: ${ca_file}: ${errorText(error)}`,
      { cause: error },
    );
  }
}
