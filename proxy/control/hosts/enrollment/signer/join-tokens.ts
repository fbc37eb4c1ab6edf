/**
 * Join tokens. The token that the operator copies contains the signer's address, the pin of the CA, an ID
 * and a 192-bit secret. The signer stores only a hash of the secret, together with the token's terms: its
 * role, region and expiry.
 *
 * A reusable token also contains its terms, and its secret is their HMAC under a key that is derived from the
 * CA's. Any signer with that CA can therefore verify it, and its holder cannot change the terms.
 */
import {
  createHash,
  createHmac,
  createPrivateKey,
  randomBytes,
  timingSafeEqual,
} from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { z } from "zod";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { hostPort, name } from "#replica/config-fields.ts";
import type { Authority, CaDirectory } from "./ca-directory.ts";
import { isRestricted, role, tokenId } from "../protocol.ts";
import { listIfPresent, parseJson, readRecord, writePrivately } from "../record-files.ts";

/** The contents of a token. `pin`, `id` and `secret` are hexadecimal. */
export interface JoinToken {
  readonly signer: string;
  readonly pin: string;
  readonly id: string;
  readonly secret: string;
  /** The terms of a reusable token in JSON. Tokens of 0.3 and earlier have none. */
  readonly terms?: string | undefined;
  /** Makes `patina join` use the forward proxy. The signer relies only on the terms. */
  readonly isOutboundOnly?: boolean;
}

const tokenRecord = z.object({
  id: tokenId,
  secretHash: z.string().regex(/^[0-9a-f]{64}$/),
  /** The signer that created the token. No other accepts it, unless it is reusable. */
  signer: hostPort,
  role,
  region: name,
  pool: name.optional(),
  expiresAtMs: z.int(),
  isReusable: z.boolean(),
  /** The node name that the host gets, or null if the host chooses it. A restricted host never does. */
  name: name.nullable(),
  /** The IP address that the host gets, or null for the address that it connects from. */
  ip: z.string().nullable(),
  createdAtMs: z.int().optional(),
  /** Set for an ephemeral token. Its hosts expire when they have been gone for this long. */
  expireAfterMs: z.int().min(1).optional(),
  /** The addresses at which a joining host looks for a signer, in addition to `signer`. */
  signers: z.array(hostPort).optional(),
});
export type TokenRecord = z.infer<typeof tokenRecord>;

/** The conditions that the operator attaches to a token. */
const tokenTerms = tokenRecord.omit({ id: true, secretHash: true });
type TokenTerms = z.infer<typeof tokenTerms>;

/**
 * The tokens in a signer's `tokens` directory, as `ID.json`. Those for restricted hosts are in
 * `ID.restricted`.
 */
export class TokenStore {
  readonly #directory: string;

  constructor(caDirectory: string) {
    this.#directory = join(caDirectory, "tokens");
  }

  /** Stores a new token and returns its text. `authority` is the CA of the token's region. */
  async create(terms: TokenTerms, authority: Authority): Promise<string> {
    const id = randomBytes(6).toString("hex");
    const text = terms.isReusable ? JSON.stringify(terms) : undefined;
    const secret = text ? secretOf(authority, id, text) : randomBytes(24).toString("hex");
    await this.remember({ id, secretHash: hashOf(secret).toString("hex"), ...terms });
    return encodeToken({
      signer: terms.signer,
      pin: authority.pin,
      id,
      secret,
      terms: text,
      isOutboundOnly: isOutboundOnly(terms),
    });
  }

  /** Returns the record of a token whose secret is correct, even if it has expired or was revoked. */
  async authenticate(
    token: Pick<JoinToken, "id" | "secret" | "terms">,
    directory: CaDirectory,
  ): Promise<TokenRecord | null> {
    const { id, terms: text } = token;
    const hash = hashOf(token.secret);
    if (text === undefined) {
      const record = await this.find(id);
      const expected = record === null ? Buffer.alloc(32) : Buffer.from(record.secretHash, "hex");
      return timingSafeEqual(hash, expected) ? record : null;
    }
    const terms = termsOf(token);
    const { trusted = [] } = (terms && (await directory.ofRegion(terms.region))) ?? {};
    const isValid = trusted.some((one) => timingSafeEqual(hash, hashOf(secretOf(one, id, text))));
    return terms && isValid ? { id, secretHash: hash.toString("hex"), ...terms } : null;
  }

  async find(id: string): Promise<TokenRecord | null> {
    return (
      (await readRecord(this.#fileOf(id, "json"), tokenRecord)) ??
      (await readRecord(this.#fileOf(id, "restricted"), tokenRecord))
    );
  }

  /** Stores a token unless it is known, so that another signer's token can be listed and revoked here. */
  async remember(record: TokenRecord): Promise<void> {
    if ((await this.find(record.id)) !== null) return;
    const extension = isRestricted(record) ? "restricted" : "json";
    await writePrivately(this.#fileOf(record.id, extension), JSON.stringify(record));
  }

  /** Must precede the deletion of a host's record, which is the proof that its token has been used. */
  async deleteIfSingleUse(id: string | null): Promise<void> {
    if (id !== null && (await this.find(id))?.isReusable === false) await this.delete(id);
  }

  async list(): Promise<TokenRecord[]> {
    const records: TokenRecord[] = [];
    for (const file of await listIfPresent(this.#directory)) {
      if (!file.endsWith(".json") && !file.endsWith(".restricted")) continue;
      const record = await readRecord(join(this.#directory, file), tokenRecord);
      if (record !== null) records.push(record);
    }
    return records;
  }

  async delete(id: string): Promise<void> {
    await rm(this.#fileOf(id, "json"), { force: true });
    await rm(this.#fileOf(id, "restricted"), { force: true });
  }

  #fileOf(id: string, extension: "json" | "restricted"): string {
    return join(this.#directory, `${tokenId.parse(id)}.${extension}`);
  }
}

/** Formats a token as one word that needs no quoting in a shell. */
export function encodeToken(token: JoinToken): string {
  const { pin, id, secret, signer, terms = "" } = token;
  const text = [signer, terms, token.isOutboundOnly ? OUTBOUND_ONLY : ""].join("\n").trimEnd();
  const body = Buffer.concat([Buffer.from(pin + id + secret, "hex"), Buffer.from(text)]);
  return PREFIX + Buffer.concat([body, checksumOf(body)]).toString("base64url");
}

/** Parses a token. Returns null if it is not one, or was truncated or mistyped. */
export function decodeToken(text: string): JoinToken | null {
  if (!text.startsWith(PREFIX)) return null;
  const bytes = Buffer.from(text.slice(PREFIX.length), "base64url");
  const body = bytes.subarray(0, -CHECKSUM_BYTES);
  if (!checksumOf(body).equals(bytes.subarray(-CHECKSUM_BYTES))) return null;
  const [signer = "", terms, mode] = body.toString("utf8", 50).split("\n");
  if (!hostPort.safeParse(signer).success) return null;
  const hex = (start: number, end: number): string => body.toString("hex", start, end);
  return {
    pin: hex(0, 20),
    id: hex(20, 26),
    secret: hex(26, 50),
    signer,
    terms: terms || undefined,
    ...(mode === OUTBOUND_ONLY && { isOutboundOnly: true }),
  };
}

/** Returns the unverified terms in a token, or null if it has none. */
export function termsOf({ terms }: Pick<JoinToken, "terms">): TokenTerms | null {
  return parseJson(terms ?? "null", tokenTerms);
}

function secretOf({ keyPem }: Authority, id: string, terms: string): string {
  const { d = "" } = createPrivateKey(keyPem).export({ format: "jwk" });
  const key = createHmac("sha256", d).update("patina join token key").digest();
  return createHmac("sha256", key).update(`${id} ${terms}`).digest("hex").slice(0, 48);
}

/** The secret is random, so a fast hash without a salt is enough. */
function hashOf(data: string | Uint8Array): Buffer {
  return createHash("sha256").update(data).digest();
}

function checksumOf(body: Uint8Array): Buffer {
  return hashOf(body).subarray(0, CHECKSUM_BYTES);
}

const PREFIX = "patina1_";
const OUTBOUND_ONLY = "outbound";
const CHECKSUM_BYTES = 3;
