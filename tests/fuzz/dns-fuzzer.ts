/**
 * Feeds mutated DNS queries to the responder. It must never throw, every response must be a valid
 * message within the size limit, and no response may reveal another tenant's address.
 */
import { decode } from "dns-packet";
import { errorText } from "#base/errors.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { machineAt, queryOf, responseOf, TestDns, withEdns } from "#proxy/testing/test-dns.ts";

export class DnsFuzzer {
  /** Number of cases by response code, or `dropped`. */
  readonly tally: Record<string, number> = {};
  readonly #dns = new TestDns();

  constructor() {
    for (let at = 0; at < 40; at += 1) this.#dns.apply(machineAt(`m${at}`, `10.0.0.${at}:80`));
    this.#dns.apply(machineAt("m", `${SECRET}:80`, { app: "shoq" }));
  }

  /** Returns a description of the failure, or "" if the case passes. */
  check(seed: number, index: number): string {
    const query = generate(createPrng([seed, index]));
    try {
      const found = this.#problemOf(query);
      return found && `${found}: ${query.toString("hex")}`;
    } catch (error) {
      return `${errorText(error)}: ${query.toString("hex")}`;
    }
  }

  #problemOf(query: Buffer): string {
    const bytes = this.#dns.send(query, "10.0.0.1");
    const response = bytes === null ? null : responseOf(bytes);
    const outcome = response?.rcode ?? "dropped";
    this.tally[outcome] = (this.tally[outcome] ?? 0) + 1;
    if (bytes === null || response === null) return "";
    if (decode.bytes !== bytes.length) return "the response has trailing bytes";
    if ((query.readUInt16BE(2) & 0x8000) !== 0) return "a response was answered";
    if (response.id !== query.readUInt16BE(0) || !response.flag_qr) return "the header is wrong";
    const hasEdns = response.additionals?.some(({ type }) => type === "OPT") === true;
    if (bytes.length > (hasEdns ? 1_232 : 512)) return "the response is too large";
    if (!response.flag_aa && bytes.length > query.length) return "an error amplifies the query";
    return JSON.stringify(response).includes(SECRET) ? "another tenant's address leaked" : "";
  }
}

function generate(random: Prng): Buffer {
  const name = `${random.pick(NAMES)}internal`;
  const edns = withEdns(random.below(5_000));
  const options = [{ code: random.below(16), data: Buffer.alloc(random.below(12), 1) }];
  if (random.below(2) === 0) Object.assign(edns.additionals![0]!, { options });
  const bytes = [...queryOf(name, random.pick(TYPES), random.below(2) === 0 ? edns : {})];
  for (let count = random.below(4); count > 0; count -= 1) {
    const at = random.below(bytes.length);
    const byte = random.below(2) === 0 ? random.below(256) : random.pick(BYTES)!;
    const kind = random.below(10);
    if (kind === 0) bytes.length = at;
    else if (kind === 1) bytes.splice(at, 0, byte);
    else if (kind === 2) bytes.splice(at, 0, ...bytes.slice(random.below(bytes.length)));
    else bytes[at] = byte;
  }
  return Buffer.from(bytes);
}

const SECRET = "10.9.9.9";
const NAMES = ["", "shop.", "SHOQ.", "m1.shop.", "m.shoq.", "_web._tcp.shop.", "id--73686f71."];
const TYPES = ["A", "AAAA", "SRV", "SOA", "NS", "ANY", "AXFR", "OPT"];
/** Counts, lengths, a dot, the type OPT and a compression pointer. */
const BYTES = [0, 1, 2, 12, 41, 46, 63, 64, 0xc0, 0xff];
