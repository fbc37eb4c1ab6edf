/** Signs ACME requests as JSON Web Signatures (RFC 7515) with a P-256 account key. */
import { createHash, createHmac, createPublicKey, generateKeyPairSync, sign } from "node:crypto";

/** Returns a new P-256 private key in PKCS #8 PEM format. */
export function generateKey(): string {
  const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  return privateKey.export({ type: "pkcs8", format: "pem" });
}

/** Returns the public key, with its members in the order that a thumbprint requires (RFC 7638). */
export function publicJwk(key: string): object {
  const { crv, kty, x, y } = createPublicKey(key).export({ format: "jwk" });
  return { crv, kty, x, y };
}

/** Returns the value that proves control of a hostname (RFC 8555 section 8.1). */
export function keyAuthorization(key: string, token: string): string {
  return `${token}.${sha256(JSON.stringify(publicJwk(key))).toString("base64url")}`;
}

export function sha256(text: string): Buffer {
  return createHash("sha256").update(text).digest();
}

/** Returns a request body. A null payload makes it a POST-as-GET request. */
export function signRequest(key: string, header: object, payload: object | null): object {
  return envelope({ alg: "ES256", ...header }, payload, (input) =>
    sign("sha256", input, { key, dsaEncoding: "ieee-p1363" }),
  );
}

/** Binds an account key to an account that the operator has with the CA (RFC 8555 section 7.3.4). */
export function signBinding(key: string, url: string, keyId: string, hmacKey: string): object {
  return envelope({ alg: "HS256", kid: keyId, url }, publicJwk(key), (input) =>
    createHmac("sha256", Buffer.from(hmacKey, "base64url")).update(input).digest(),
  );
}

function envelope(
  header: object,
  payload: object | null,
  signer: (input: Buffer) => Buffer,
): object {
  const parts = { protected: encode(header), payload: payload === null ? "" : encode(payload) };
  const signature = signer(Buffer.from(`${parts.protected}.${parts.payload}`));
  return { ...parts, signature: signature.toString("base64url") };
}

function encode(value: object): string {
  return Buffer.from(JSON.stringify(value)).toString("base64url");
}
