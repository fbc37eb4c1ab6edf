/**
 * Changes TXT records with DNS UPDATE messages (RFC 2136) that are signed with TSIG (RFC 8945). The
 * signatures of responses are not verified, because the caller looks up the record afterwards.
 */
import { createHmac, randomInt } from "node:crypto";
import type { DecodedPacket } from "dns-packet";
import { errorText } from "#base/errors.ts";
import { isWithin } from "#base/net/public-names.ts";
import { type DnsProviderConfig, TSIG_ALGORITHMS } from "#proxy/config/acme-section.ts";
import {
  type DnsServer,
  encodeQuery,
  exchangeOverTcp,
  readDnsServer,
  responseCodeOf,
} from "./dns-exchange.ts";
import type { DnsProvider, TxtRecord } from "./dns-provider.ts";

interface TsigKey {
  readonly name: string;
  readonly algorithm: string;
  readonly secret: Buffer;
}

export class Rfc2136 implements DnsProvider {
  readonly #server: DnsServer;
  readonly #key: TsigKey;

  /** `secret` is a key in base64, or a `key` statement as `tsig-keygen` prints it. Throws if it is neither. */
  constructor(
    config: Pick<DnsProviderConfig, "server" | "key_name" | "algorithm">,
    secret: string,
  ) {
    this.#server = readDnsServer(config.server ?? "");
    const statement = /\bkey\s+"?([\w.-]+)"?\s*\{([^}]*)\}/.exec(secret);
    const field = (name: string) =>
      new RegExp(`\\b${name}\\s+"?([^";]+)"?\\s*;`).exec(statement?.[2] ?? "")?.[1];
    const base64 = (field("secret") ?? secret).replaceAll(/\s/g, "");
    const name = config.key_name ?? statement?.[1];
    const algorithm = config.algorithm ?? field("algorithm")?.toLowerCase() ?? "hmac-sha256";
    if (!/^[A-Za-z\d+/]+={0,2}$/.test(base64))
      throw new Error("the secret is neither base64 nor the output of tsig-keygen");
    if (name === undefined)
      throw new Error("key_name is missing, and the secret does not name its key");
    if (!TSIG_ALGORITHMS.some((known) => known === algorithm))
      throw new Error(`the key's algorithm is not one of ${TSIG_ALGORITHMS.join(", ")}`);
    this.#key = { name, algorithm, secret: Buffer.from(base64, "base64") };
  }

  add(record: TxtRecord, signal: AbortSignal): Promise<void> {
    return this.#update(record, CLASS_IN, TTL_SECS, signal);
  }

  /** The class NONE deletes one value (RFC 2136 section 2.5.4). */
  remove(record: TxtRecord, signal: AbortSignal): Promise<void> {
    return this.#update(record, CLASS_NONE, 0, signal);
  }

  async #update(
    record: TxtRecord,
    dnsClass: number,
    ttlSecs: number,
    signal: AbortSignal,
  ): Promise<void> {
    const { name, value } = record;
    const zone = await this.#findZone(name, signal);
    const message = Buffer.concat([
      // The header counts one zone, no prerequisite and one update.
      words(randomInt(0x1_00_00), OPCODE_UPDATE, 1, 0, 1, 0),
      encodeName(zone),
      words(TYPE_SOA, CLASS_IN),
      encodeName(name),
      words(TYPE_TXT, dnsClass, 0, ttlSecs, value.length + 1),
      Uint8Array.of(value.length),
      Buffer.from(value),
    ]);
    const code = responseCodeOf(await this.#send(message, signal));
    if (code === "NOERROR") return;
    const fix = code === "REFUSED" ? `; allow the key to update TXT records at ${name}` : "";
    throw new Error(`the DNS server rejected the update of ${zone} with ${code}${fix}`);
  }

  /** Queries the update server itself, which may be a hidden primary. */
  async #findZone(name: string, signal: AbortSignal): Promise<string> {
    const response = await this.#send(encodeQuery(name, "SOA", false), signal);
    const { answers = [], authorities = [] } = response;
    // A wildcard's CNAME leads the server to another zone.
    if (answers.some(({ type }) => type === "CNAME") && name.includes("."))
      return await this.#findZone(name.slice(name.indexOf(".") + 1), signal);
    const zone = [...answers, ...authorities]
      .find(({ type }) => type === "SOA")
      ?.name.toLowerCase();
    if (response.flag_aa && zone !== undefined && isWithin(name, zone)) return zone;
    throw new Error(`the DNS server has no zone for ${name} (${responseCodeOf(response)})`);
  }

  async #send(message: Buffer, signal: AbortSignal): Promise<DecodedPacket> {
    const signed = sign(message, this.#key, Math.floor(Date.now() / 1_000));
    const response = await exchangeOverTcp(this.#server, signed, signal).catch((cause: unknown) => {
      // The message of a socket error contains the server's address.
      const reason = signal.aborted
        ? "no response"
        : ((cause as NodeJS.ErrnoException).code ?? errorText(cause));
      throw new Error(`the request to the DNS server failed: ${reason}`, { cause });
    });
    const problem = TSIG_ERRORS.get(tsigErrorOf(response));
    if (problem !== undefined) throw new Error(`the DNS server rejected the TSIG key: ${problem}`);
    return response;
  }
}

/** Appends a TSIG record to a message without additional records (RFC 8945 sections 4.2 and 4.3.3). */
function sign(message: Buffer, key: TsigKey, nowSecs: number): Buffer {
  const name = encodeName(key.name);
  const classAndTtl = words(CLASS_ANY, 0, 0);
  const time = words(0, Math.floor(nowSecs / 0x1_00_00), nowSecs % 0x1_00_00, FUDGE_SECS);
  const algorithmAndTime = Buffer.concat([encodeName(key.algorithm), time]);
  const errorAndOtherLength = words(0, 0);
  const mac = createHmac(key.algorithm.slice("hmac-".length), key.secret)
    .update(Buffer.concat([message, name, classAndTtl, algorithmAndTime, errorAndOtherLength]))
    .digest();
  const id = message.subarray(0, 2);
  const data = Buffer.concat([algorithmAndTime, words(mac.length), mac, id, errorAndOtherLength]);
  const signed = Buffer.concat([
    message,
    name,
    words(TYPE_TSIG),
    classAndTtl,
    words(data.length),
    data,
  ]);
  signed.writeUInt16BE(1, ADDITIONAL_COUNT_OFFSET);
  return signed;
}

/** Returns the error field of a response's TSIG record, or 0. */
function tsigErrorOf({ additionals = [] }: DecodedPacket): number {
  const record = additionals.findLast(({ type }) => type === "TSIG");
  if (record?.type !== "TSIG") return 0;
  // The algorithm's name is followed by the time, the fudge, the MAC with its size, and the original ID.
  const macSizeAt = record.data.indexOf(0) + 9;
  return record.data.readUInt16BE(macSizeAt + 2 + record.data.readUInt16BE(macSizeAt) + 2);
}

function encodeName(name: string): Buffer {
  const labels = [...name.toLowerCase().replace(/\.$/, "").split("."), ""];
  return Buffer.from(
    labels.map((one) => String.fromCodePoint(one.length) + one).join(""),
    "latin1",
  );
}

/** Encodes 16-bit numbers in network byte order. */
function words(...values: number[]): Buffer {
  return Buffer.from(values.flatMap((value) => [value >> 8, value & 0xff]));
}

const OPCODE_UPDATE = 5 << 11;
const TYPE_SOA = 6;
const TYPE_TXT = 16;
const TYPE_TSIG = 250;
const CLASS_IN = 1;
const CLASS_NONE = 254;
const CLASS_ANY = 255;
const ADDITIONAL_COUNT_OFFSET = 10;
/** Allowed difference between the clocks, as RFC 8945 section 10 recommends. */
const FUDGE_SECS = 300;
/** An order waits this long if another hostname shares its record. */
const TTL_SECS = 5;
const TSIG_ERRORS = new Map([
  [16, "the secret is wrong (BADSIG)"],
  [17, "the server knows no key with this name and algorithm (BADKEY)"],
  [18, "the clocks of the server and the edge differ by more than 5 minutes (BADTIME)"],
]);
