/** Selects the TLS ciphers that listeners offer, in order of preference. */
import { constants } from "node:crypto";
import { DEFAULT_CIPHERS } from "node:tls";

/**
 * Returns Node's default cipher list with AES-128 first for TLS 1.3, as it already is for TLS 1.2.
 * AES-128 uses less CPU at both ends and is no weaker than the key exchange. RSA key exchange is
 * excluded, because the certificate's key would decrypt recorded traffic (RFC 9325 section 4.1). A list
 * set with `--tls-cipher-list` is returned unchanged.
 */
export function listenerCiphers(given: string = DEFAULT_CIPHERS): string {
  if (given !== constants.defaultCoreCipherList) return given;
  return [AES_128, ...given.split(":").filter((name) => name !== AES_128), "!kRSA"].join(":");
}

const AES_128 = "TLS_AES_128_GCM_SHA256";
