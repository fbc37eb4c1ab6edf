/**
 * Join tokens. The token that the operator copies contains the signer's address, the pin of the CA,
 * an ID and a 192-bit secret. The signer stores only a hash of the secret, together with the role,
 * region and expiry, so the holder of a token cannot change any of them.
 */
import { createHash, randomBytes, timingSafeEqual } from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { z } from "zod";
import { hostPort, name } from "../../../replica/config-fields.ts";
import { isRestricted, role, tokenId } from "./protocol.ts";
import { listIfPresent, readRecord, writePrivately } from "./record-files.ts";

/** The contents of a token. `pin`, `id` and `secret` are hexadecimal. */
export interface JoinToken {
  readonly signer: string;
  readonly pin: string;
  readonly id: string;
  readonly secret: string;
}

const tokenRecord = z.object({
  id: tokenId,
  secretHash: z.string().regex(/^[0-9a-f]{64}$/),
  /** Only this signer accepts the token, so a copy of the directory does not allow a second use. */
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
});
export type TokenRecord = z.infer<typeof tokenRecord>;

/** The conditions that the operator attaches to a token. */
type TokenTerms = Omit<TokenRecord, "id" | "secretHash">;

/**
 * The tokens in a signer's `tokens` directory, as `ID.json`. Those for restricted hosts are in
 * `ID.restricted`, because a signer of 0.2 would consider them damaged.
 */
export class TokenStore {
  readonly #directory: string;

  constructor(caDirectory: string) {
    this.#directory = join(caDirectory, "tokens");
  }

  /** Stores a new token and returns its text, which cannot be recovered later. */
  async create(terms: TokenTerms, pin: string): Promise<string> {
    const id = randomBytes(6).toString("hex");
    const secret = randomBytes(24).toString("hex");
    const record: TokenRecord = { id, secretHash: hashOf(secret).toString("hex"), ...terms };
    const extension = isRestricted(terms) ? "restricted" : "json";
    await writePrivately(this.#fileOf(id, extension), JSON.stringify(record));
    return encodeToken({ signer: terms.signer, pin, id, secret });
  }

  /** Returns the record of a token whose secret is correct, even if it has expired. */
  async authenticate({
    id,
    secret,
  }: Pick<JoinToken, "id" | "secret">): Promise<TokenRecord | null> {
    const record =
      (await readRecord(this.#fileOf(id, "json"), tokenRecord)) ??
      (await readRecord(this.#fileOf(id, "restricted"), tokenRecord));
    const expected = record === null ? Buffer.alloc(32) : Buffer.from(record.secretHash, "hex");
    return timingSafeEqual(hashOf(secret), expected) ? record : null;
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

  async revoke(id: string): Promise<void> {
    await rm(this.#fileOf(id, "json"), { force: true });
    await rm(this.#fileOf(id, "restricted"), { force: true });
  }

  #fileOf(id: string, extension: "json" | "restricted"): string {
    return join(this.#directory, `${tokenId.parse(id)}.${extension}`);
  }
}

/** Formats a token as one word that needs no quoting in a shell. */
export function encodeToken({ pin, id, secret, signer }: JoinToken): string {
  const body = Buffer.concat([Buffer.from(pin + id + secret, "hex"), Buffer.from(signer)]);
  return PREFIX + Buffer.concat([body, checksumOf(body)]).toString("base64url");
}

/** Parses a token. Returns null if it is not one, or was truncated or mistyped. */
export function decodeToken(text: string): JoinToken | null {
  if (!text.startsWith(PREFIX)) return null;
  const bytes = Buffer.from(text.slice(PREFIX.length), "base64url");
  const body = bytes.subarray(0, -CHECKSUM_BYTES);
  if (!checksumOf(body).equals(bytes.subarray(-CHECKSUM_BYTES))) return null;
  const signer = body.toString("utf8", 50);
  if (!hostPort.safeParse(signer).success) return null;
  const hex = (start: number, end: number): string => body.toString("hex", start, end);
  return { pin: hex(0, 20), id: hex(20, 26), secret: hex(26, 50), signer };
}

/** The secret is random, so a fast hash without a salt is enough. */
function hashOf(data: string | Uint8Array): Buffer {
  return createHash("sha256").update(data).digest();
}

function checksumOf(body: Uint8Array): Buffer {
  return hashOf(body).subarray(0, CHECKSUM_BYTES);
}

const PREFIX = "patina1_";
const CHECKSUM_BYTES = 3;
