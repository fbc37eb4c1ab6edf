/**
 * Looks up records as a CA does, at the authoritative servers. A recursive resolver can keep an old record,
 * or the absence of a new one, for hours. It is used to find those servers, and if none of them responds,
 * as happens behind a firewall that allows DNS only to the local resolver.
 */
import { Resolver } from "node:dns/promises";
import type { Answer, DecodedPacket, RecordType } from "dns-packet";
import { errorText } from "#base/errors.ts";
import { LruCache } from "#base/lru-cache.ts";
import { isWithin } from "#base/net/public-names.ts";
import {
  type DnsServer,
  encodeQuery,
  exchange,
  readDnsServer,
  responseCodeOf,
} from "./dns-exchange.ts";

/** `cached` queries the recursive resolvers only. */
export type DnsView = "cached" | "current";

/** The responses of a name's authoritative servers, by the name of the server. */
type Responses = Map<string, DecodedPacket>;

export class DnsLookup {
  readonly #resolvers: readonly DnsServer[];
  readonly #signal: AbortSignal;
  /** Recent lookups of name servers and their addresses, which many hostnames share. */
  readonly #recent = new LruCache<string, { values: Promise<string[]>; untilMs: number }>(
    RECENT_MAX,
  );

  /** `resolvers` are recursive servers. If there are none, the system's are used. */
  constructor(resolvers: readonly string[], signal: AbortSignal) {
    const listed = resolvers.length > 0 ? resolvers : new Resolver().getServers();
    this.#resolvers = listed.map(readDnsServer);
    this.#signal = signal;
  }

  /** Returns the sorted IPv4 and IPv6 addresses of a name. Like all lookups, it rejects if DNS fails. */
  async addresses(name: string, view: DnsView): Promise<string[]> {
    // In sequence, a name whose servers do not respond leaves half as many queries waiting in the resolver.
    const ipv4 = await this.resolve(name, "A", view);
    const ipv6 = await this.resolve(name, "AAAA", view);
    return [...ipv4.values, ...ipv6.values].toSorted();
  }

  /** Returns the target of a name's current CNAME record, or null. */
  async aliasOf(name: string): Promise<string | null> {
    const { answers } = await this.#query(name, "CNAME", "current");
    return valuesOf(answers, name, "CNAME")[0] ?? null;
  }

  /** Follows CNAMEs until `isFinal` accepts one, and returns the last name with its records as text. */
  async resolve(
    name: string,
    type: RecordType,
    view: DnsView,
    isFinal?: (name: string, target: string) => Promise<boolean>,
  ): Promise<{ name: string; values: string[] }> {
    let packet: DecodedPacket | undefined;
    for (let current = name, hops = 0; hops <= HOPS_MAX; hops += 1) {
      // A resolver usually returns the complete chain. An authoritative server knows only its own zones.
      const isIncluded = view === "cached" && packet?.answers?.some((one) => isOf(one, current));
      if (packet === undefined || isIncluded !== true)
        packet = await this.#query(current, type, view);
      const [alias] = valuesOf(packet.answers, current, "CNAME");
      if (alias === undefined || (await isFinal?.(current, alias)))
        return { name: current, values: valuesOf(packet.answers, current, type) };
      current = alias;
    }
    throw new Error(`the CNAMEs of ${name} form a loop, or a chain of more than ${HOPS_MAX}`);
  }

  /** Returns whether a name's CNAME comes from a wildcard, which then also matches the names below it. */
  async isWildcardAlias(name: string, target: string): Promise<boolean> {
    const { answers } = await this.#query(`_.${name}`, "TXT", "current");
    return valuesOf(answers, `_.${name}`, "CNAME").includes(target);
  }

  /**
   * Returns a name and its ancestors, as far as they get their addresses only from a wildcard. A record
   * at or below such a name makes it exist, and the wildcard then stops matching (RFC 4592 section 2.2).
   */
  async findWildcardMatches(name: string): Promise<string[]> {
    const { zone } = await this.findZone(name);
    const matches: string[] = [];
    for (let current = name; ; current = current.slice(current.indexOf(".") + 1)) {
      // If `current` exists, no wildcard matches this name, not even `*.current`.
      const probe = `_.*.${current}`;
      const packets = await Promise.all(
        (["A", "AAAA"] as const).map((type) => this.#query(probe, type, "current")),
      );
      if (!packets.some(({ answers }) => answers?.some((one) => isOf(one, probe)))) return matches;
      // The apex exists, so this server does not follow the RFC, and the probe proves nothing.
      if (current === zone || current.split(".").length <= 2) return [];
      matches.push(current);
    }
  }

  /** Returns the TTL of a name's TXT records in seconds, or 0 if it has none. */
  async readTxtTtl(name: string): Promise<number> {
    const { name: last } = await this.resolve(name, "TXT", "current");
    const { answers = [] } = await this.#query(last, "TXT", "current");
    return Math.max(0, ...answers.map((one) => (one.type === "TXT" ? (one.ttl ?? 0) : 0)));
  }

  /** Returns the authoritative servers that lack a TXT value, or null if none of them responds. */
  async findServersWithout(name: string, value: string): Promise<string[] | null> {
    const responses = await this.#queryAuthoritative(name, "TXT", SERVERS_MAX);
    if (responses.size === 0) return null;
    return [...responses].flatMap(([server, { answers }]) =>
      valuesOf(answers, name, "TXT").includes(value) ? [] : server,
    );
  }

  /** Returns the closest zone that the resolvers know below the top-level domain, and its name servers. */
  async findZone(name: string): Promise<{ zone: string | null; servers: string[] }> {
    // A query for a challenge's own name would make the resolver cache its absence.
    const labels = name.replace(/^(?:[_*][^.]*\.)+/, "").split(".");
    for (let at = 0; at < labels.length - 1; at += 1) {
      const zone = labels.slice(at).join(".");
      // Some forwarders reject NS queries. The caller's own query reports any other failure.
      const servers = await this.#memoize(`NS ${zone}`, async () =>
        valuesOf((await this.#query(zone, "NS", "cached")).answers, zone, "NS"),
      ).catch(() => null);
      if (servers === null) break;
      if (servers.length > 0) return { zone, servers };
    }
    return { zone: null, servers: [] };
  }

  async #query(name: string, type: RecordType, view: DnsView): Promise<DecodedPacket> {
    // The second server covers for one that is down.
    const [packet] =
      view === "current" ? (await this.#queryAuthoritative(name, type, 2)).values() : [];
    // UDP can lose a query, so each resolver gets two.
    return packet ?? (await this.#send([...this.#resolvers, ...this.#resolvers], name, type, true));
  }

  async #queryAuthoritative(
    name: string,
    type: RecordType,
    serversMax: number,
  ): Promise<Responses> {
    const responses: Responses = new Map();
    let { servers } = await this.findZone(name);
    for (let referrals = 0; referrals <= REFERRALS_MAX && responses.size === 0; referrals += 1) {
      const chosen = servers.slice(0, serversMax);
      const results = await Promise.allSettled(
        chosen.map(async (server) => this.#send(await this.#locate(server), name, type, false)),
      );
      servers = [];
      for (const [at, result] of results.entries()) {
        // The CA also skips a server that is unreachable or does not have the zone.
        if (result.status === "rejected") continue;
        const { flag_aa: isAuthoritative, authorities = [] } = result.value;
        const zone = authorities.find((one) => one.type === "NS")?.name.toLowerCase();
        if (isAuthoritative) responses.set(chosen[at] as string, result.value);
        else if (zone !== undefined && isWithin(name, zone))
          servers = valuesOf(authorities, zone, "NS");
      }
    }
    return responses;
  }

  /** Returns one IPv4 and one IPv6 address. A server that is also a configured resolver has that port. */
  async #locate(server: string): Promise<DnsServer[]> {
    const addresses = await this.#memoize(`A ${server}`, () => this.addresses(server, "cached"));
    return [false, true]
      .flatMap((isV6) => addresses.find((one) => one.includes(":") === isV6) ?? [])
      .map((host) => this.#resolvers.find((one) => one.host === host) ?? readDnsServer(host));
  }

  #memoize(key: string, lookUp: () => Promise<string[]>): Promise<string[]> {
    const known = this.#recent.get(key);
    if (known !== undefined && performance.now() < known.untilMs) return known.values;
    const values = lookUp();
    this.#recent.set(key, { values, untilMs: performance.now() + RECENT_MS });
    return values;
  }

  /** Returns the first conclusive response of a list of servers. */
  async #send(
    servers: readonly DnsServer[],
    name: string,
    type: RecordType,
    isRecursive: boolean,
  ): Promise<DecodedPacket> {
    let reason = "there is no DNS server";
    for (const server of servers) {
      this.#signal.throwIfAborted();
      const timeout = AbortSignal.timeout(TIMEOUT_MS);
      try {
        const signal = AbortSignal.any([this.#signal, timeout]);
        const packet = await exchange(server, encodeQuery(name, type, isRecursive), signal);
        reason = responseCodeOf(packet);
        if (reason === "NOERROR" || reason === "NXDOMAIN") return packet;
      } catch (error) {
        reason = timeout.aborted ? "no response" : errorText(error);
      }
    }
    throw new Error(`${reason} for ${name}`);
  }
}

function isOf(record: Answer, name: string): boolean {
  return record.name.toLowerCase() === name;
}

/** Returns the data of a name's records of one type as sorted text. */
function valuesOf(records: readonly Answer[] = [], name: string, type: RecordType): string[] {
  const values = records.flatMap((record) => {
    if (record.type !== type || !isOf(record, name) || !("data" in record)) return [];
    if (record.type === "TXT") return [record.data].flat().join("");
    const { data } = record;
    return typeof data === "string" ? data.toLowerCase() : JSON.stringify(data);
  });
  return values.toSorted();
}

const TIMEOUT_MS = 2_000;
/** Shorter than the time between two checks of a hostname. */
const RECENT_MS = 5_000;
const RECENT_MAX = 1_000;
const HOPS_MAX = 8;
const REFERRALS_MAX = 3;
/** The usual upper limit on the name servers of a zone. */
const SERVERS_MAX = 13;
