/** The ciphers that listeners offer, in the order in which they prefer them. */
import { constants } from "node:crypto";
import { DEFAULT_CIPHERS } from "node:tls";

/**
 * Node's own list, with AES-128 first for TLS 1.3 as it is for 1.2: it takes both ends less CPU, and is no
 * weaker than the key exchange. A list that was given with `--tls-cipher-list` stays as it is.
 */
export function listenerCiphers(given: string = DEFAULT_CIPHERS): string {
  if (given !== constants.defaultCoreCipherList) return given;
  return [AES_128, ...given.split(":").filter((name) => name !== AES_128)].join(":");
}

const AES_128 = "TLS_AES_128_GCM_SHA256";
