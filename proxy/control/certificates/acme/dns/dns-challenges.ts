/**
 * Creates and removes the TXT records of DNS-01 challenges. A record in one of the zones of
 * `acme.dns_providers` goes to that provider, and any other to `acme.dns_command`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { patternsCovering } from "#base/net/hostname-patterns.ts";
import { isLetsEncrypt } from "#base/net/public-names.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { challengeNameOf, providerOf } from "#proxy/certificates/certificate-obstacles.ts";
import type { CertificateStore } from "#proxy/certificates/certificate-store.ts";
import type { AcmeConfig, DnsProviderConfig } from "#proxy/config/acme-section.ts";
import { runCommand } from "../../../run-command.ts";
import { AcmeError } from "../acme-error.ts";
import { CloudflareError } from "./cloudflare.ts";
import type { DnsLookup } from "./dns-lookup.ts";
import type { DnsProvider, TxtRecord } from "./dns-provider.ts";
import { openProvider } from "./open-provider.ts";
import { RecordJournal } from "./record-journal.ts";

interface DnsChallengesOptions {
  readonly config: Pick<AcmeConfig, "directory" | "dns_command" | "dns_providers" | "timeout_ms">;
  /** The name of this edge. */
  readonly node: string;
  readonly lookup: DnsLookup;
  readonly store: Pick<CertificateStore, "get">;
  /** Returns whether any of the names is a published hostname. */
  readonly isPublished: (names: readonly string[]) => Promise<boolean>;
  readonly stateFolder: string;
  readonly signal: AbortSignal;
  readonly log: Logger;
}

export class DnsChallenges {
  readonly #options: DnsChallengesOptions;
  readonly #journal: RecordJournal;
  /** The records of running validations, by hostname. */
  readonly #active = new Map<string, TxtRecord>();
  /** The removals in progress, by value. A resumed order can need the same value again. */
  readonly #removals = new Map<string, Promise<void>>();

  constructor(options: DnsChallengesOptions) {
    this.#options = options;
    this.#journal = new RecordJournal(options.stateFolder);
  }

  /** Returns the name of a hostname's record. Rejects with `AcmeError` if this edge cannot or must not create it. */
  async locate(hostname: string): Promise<string> {
    const { config } = this.#options;
    const own = challengeNameOf(hostname);
    const { name, isSiteAddress } = await this.#followAliases(own);
    const provider = providerOf(name, config);
    const isForeign = providerOf(own, config) === undefined;
    if (provider === undefined && config.dns_command === undefined) {
      const reason =
        `DNS validation needs a TXT record at ${isSiteAddress ? own : name}, which is in no zone of` +
        ` acme.dns_providers; add its zone, or point a CNAME at ${own} to one of those zones`;
      throw new AcmeError("hostname", "dns-zone", reason);
    }
    if (provider !== undefined && isForeign)
      await this.#checkDelegation(name, provider, isSiteAddress);
    else if (name === own || isSiteAddress) await this.#checkWildcards(hostname);
    if (provider !== undefined) await this.#open(provider, name);
    // The command follows CNAMEs by itself.
    return provider === undefined && isForeign ? own : name;
  }

  /**
   * Resolves when the CA can see the record. Rejects with `AcmeError`, after which `remove` is still needed.
   * With `hasFallback`, it waits only briefly for the authoritative servers.
   */
  async add(hostname: string, value: string, hasFallback = false): Promise<void> {
    const record = { name: await this.locate(hostname), value };
    await this.#create(hostname, record, hasFallback ? 1 : STEP_TIMEOUTS);
    await this.#awaitCacheExpiry(hostname, record.name);
  }

  /** Removes a hostname's record, if it has one. It also works while the edge is stopping. Never rejects. */
  async remove(hostname: string): Promise<void> {
    const record = this.#active.get(hostname);
    this.#active.delete(hostname);
    if (record !== undefined) await this.#removeOnce(record);
  }

  /** Removes the records that a crash or a failed removal has left. */
  async removeLeftovers(): Promise<void> {
    const { signal, log } = this.#options;
    for (const entry of await this.#journal.list()) {
      if (signal.aborted) return;
      if (this.#active.values().some(({ value }) => value === entry.value)) continue;
      await this.#removeOnce(entry);
      if (Math.abs(Date.now() - entry.at) < RETENTION_MS) continue;
      await this.#journal.delete(entry);
      const text = `no further attempt is made to remove ${entry.name}; delete the TXT record if it still exists`;
      log.warn?.("acme-dns-cleanup-failed", text);
    }
  }

  /**
   * Follows CNAMEs. A wildcard's CNAME is not a delegation, and a TXT record takes priority over it, so it is
   * followed only if no provider can create that record. It then leads to the address of a site.
   */
  async #followAliases(own: string): Promise<{ name: string; isSiteAddress: boolean }> {
    const { config, lookup } = this.#options;
    let isSiteAddress = false;
    if (config.dns_providers.length === 0) return { name: own, isSiteAddress };
    const isFinal = async (name: string, target: string): Promise<boolean> => {
      if (!(await lookup.isWildcardAlias(name, target))) return false;
      if (providerOf(name, config) !== undefined) return true;
      isSiteAddress = true;
      return false;
    };
    const { name } = await lookup
      .resolve(own, "TXT", "current", isFinal)
      .catch((error: unknown) => {
        const reason = `the DNS lookup failed: ${errorText(error)}`;
        throw new AcmeError("hostname", "dns-lookup", reason);
      });
    return { name, isSiteAddress };
  }

  /** Rejects if a record below a hostname would hide the wildcard record from which it gets its address. */
  async #checkWildcards(hostname: string): Promise<void> {
    const { lookup, store } = this.#options;
    const domain = hostname.replace(/^\*\./, "");
    if ((await this.#findHiddenNames(domain)).length === 0) return;
    // Cloudflare's standard name servers keep applying a wildcard to a name that has only records below it.
    const { servers } = await lookup.findZone(domain);
    if (servers.some((server) => server.endsWith(".ns.cloudflare.com"))) return;
    // An expired certificate would do more harm.
    const { acme, status } = await store.get(hostname);
    const isExpiring = acme !== null && Date.now() > 0.1 * acme.notBeforeMs + 0.9 * acme.notAfterMs;
    if (isExpiring && status !== null && status.state !== "active") return;
    const reason =
      `${hostname} gets its address from a wildcard record, which the TXT record of DNS validation would` +
      ` hide from visitors; add an A, AAAA or CNAME record for ${hostname}`;
    throw new AcmeError("hostname", "dns-wildcard", reason);
  }

  /** A customer's CNAME chooses where the record is created, which must not make any site unreachable. */
  async #checkDelegation(
    name: string,
    { zones }: DnsProviderConfig,
    isSiteAddress: boolean,
  ): Promise<void> {
    const ancestors = name.split(".").map((_, at, labels) => labels.slice(at).join("."));
    const inner = ancestors.slice(
      0,
      ancestors.findIndex((one) => zones.includes(one)),
    );
    if (/^[\w-]{1,63}(?:\.[\w-]{1,63})*$/.test(name)) {
      const top = (await this.#findHiddenNames(name)).at(-1);
      // No site uses a name that starts with an underscore.
      const hidden = top === undefined || top.startsWith("_") ? [] : [top, `*.${top}`, `**.${top}`];
      const sites = [...inner, ...hidden, ...patternsCovering(hidden[0] ?? "")];
      if (!(isSiteAddress && hidden.length > 0) && !(await this.#options.isPublished(sites)))
        return;
    }
    const reason =
      `the CNAME of _acme-challenge leads to ${name}, where a TXT record could hide a site;` +
      " choose another target, such as a name that starts with an underscore";
    throw new AcmeError("hostname", "dns-zone", reason);
  }

  #findHiddenNames(name: string): Promise<string[]> {
    // A server that rejects the probe, or a firewall that blocks it, must not prevent every renewal.
    return this.#options.lookup.findWildcardMatches(name).catch(() => []);
  }

  async #create(hostname: string, record: TxtRecord, timeoutsMax: number): Promise<void> {
    const { config, signal, log } = this.#options;
    this.#active.set(hostname, record);
    await this.#removals.get(record.value);
    // A full disk must not prevent a renewal.
    await this.#journal.add(record).catch((error: unknown) => {
      const text = `cannot note ${record.name} on disk, so a crash would leave it in DNS: ${errorText(error)}`;
      log.warn?.("acme-dns-cleanup-failed", text);
    });
    const provider = providerOf(record.name, config);
    if (provider === undefined) {
      if (await this.#runCommand("present", record)) return;
      throw new AcmeError(
        "hostname",
        "dns-command",
        "the platform could not create the TXT record",
      );
    }
    const client = await this.#open(provider, record.name);
    try {
      await client.add(record, AbortSignal.any([signal, AbortSignal.timeout(config.timeout_ms)]));
    } catch (error) {
      const reason = `the platform could not create the TXT record ${record.name}: ${errorText(error)}`;
      const retryAfterMs = error instanceof CloudflareError ? error.retryAfterMs : 0;
      throw new AcmeError("hostname", "dns-provider", reason, { isOutage: true, retryAfterMs });
    }
    await this.#awaitPropagation(record, timeoutsMax);
    // Cloudflare's servers are anycast, so the CA reaches other instances than this edge.
    if (provider.provider === "cloudflare")
      await sleep(config.timeout_ms / 6, undefined, { signal });
  }

  async #open(provider: DnsProviderConfig, name: string): Promise<DnsProvider> {
    // A configured zone can have child zones at the same provider.
    const { zone } = await this.#options.lookup.findZone(name);
    const zones = provider.zones.concat(zone ?? []);
    return await openProvider({ ...provider, zones }).catch((error: unknown) => {
      const reason = `the edge ${this.#options.node} has no usable secret for the DNS provider of ${provider.zones[0]}; run patina check there`;
      const logText = `the DNS provider of ${provider.zones[0]} is unusable: ${errorText(error)}`;
      throw new AcmeError("hostname", "dns-secret", reason, { isOutage: true, logText });
    });
  }

  async #awaitPropagation({ name, value }: TxtRecord, timeoutsMax: number): Promise<void> {
    const { config, lookup, signal } = this.#options;
    const startMs = performance.now();
    for (let round = 1; ; round += 1) {
      const lagging = await lookup.findServersWithout(name, value);
      const timeouts = (performance.now() - startMs) / config.timeout_ms;
      // If this edge cannot reach the servers, the CA still may.
      if (lagging === null ? timeouts >= BLIND_TIMEOUTS : lagging.length === 0) return;
      if (lagging !== null && timeouts >= timeoutsMax) {
        const reason =
          `the TXT record ${name} has not reached ${lagging.join(", ")}; if that is an internal DNS` +
          " server, set acme.dns_servers to a public resolver";
        throw new AcmeError("hostname", "dns-timeout", reason, { isOutage: true });
      }
      await sleep((Math.min(round, 10) * config.timeout_ms) / 60, undefined, { signal });
    }
  }

  /**
   * The CA's resolver may have cached the record during the validation of another hostname that shares it.
   * That order can run on any edge, so this one waits until every copy without the new value has expired.
   */
  async #awaitCacheExpiry(hostname: string, name: string): Promise<void> {
    const { config, lookup, isPublished, signal } = this.#options;
    const sibling = hostname.startsWith("*.") ? hostname.slice(2) : `*.${hostname}`;
    if (name === challengeNameOf(hostname) && !(await isPublished([sibling]))) return;
    const ttlSecs = await lookup.readTxtTtl(name).catch(() => LETS_ENCRYPT_TTL_SECS);
    const ttlMaxSecs = isLetsEncrypt(config.directory) ? LETS_ENCRYPT_TTL_SECS : Infinity;
    // Resolvers count in whole seconds.
    const waitMs = (Math.min(ttlSecs, ttlMaxSecs) + 1) * 1_000;
    await sleep(Math.min(waitMs, STEP_TIMEOUTS * config.timeout_ms), undefined, { signal });
  }

  #removeOnce(record: TxtRecord): Promise<void> {
    const { log } = this.#options;
    return this.#removals.getOrInsertComputed(record.value, () =>
      this.#removeRecord(record)
        .catch((error: unknown) => {
          const text = `cannot remove the TXT record ${record.name}, and will retry: ${errorText(error)}`;
          log.warn?.("acme-dns-cleanup-failed", text);
        })
        .finally(() => this.#removals.delete(record.value)),
    );
  }

  async #removeRecord(record: TxtRecord): Promise<void> {
    const { config } = this.#options;
    const provider = providerOf(record.name, config);
    if (provider !== undefined)
      await (
        await this.#open(provider, record.name)
      ).remove(record, AbortSignal.timeout(config.timeout_ms));
    else if (config.dns_command === undefined) throw new Error("its zone is no longer configured");
    else if (!(await this.#runCommand("cleanup", record))) return;
    await this.#journal.delete(record);
  }

  /** Runs `acme.dns_command`, and returns whether it succeeded. Its output is for the operator only. */
  async #runCommand(action: "present" | "cleanup", { name, value }: TxtRecord): Promise<boolean> {
    const { config, signal, log } = this.#options;
    const timeout = AbortSignal.timeout(STEP_TIMEOUTS * config.timeout_ms);
    const failure = await runCommand([...(config.dns_command ?? []), action, `${name}.`, value], {
      signal: action === "cleanup" ? timeout : AbortSignal.any([signal, timeout]),
      timeoutText: "was stopped before it finished",
    });
    if (failure === null) return true;
    const text = `acme.dns_command failed to ${action} ${name}.: ${failure}`;
    log.warn?.("acme-dns-command-failed", text, {
      hostname: name.replace(/^_acme-challenge\./, ""),
    });
    return false;
  }
}

/** Time allowed for the command, or for a record to reach all servers, in multiples of `acme.timeout_ms`. */
const STEP_TIMEOUTS = 10;
/** Wait for a record whose servers cannot be queried, in the same unit. */
const BLIND_TIMEOUTS = 2;
/** The resolvers of Let's Encrypt cache a record for at most this long. */
const LETS_ENCRYPT_TTL_SECS = 60;
/** Time for which the removal of a record is retried. */
const RETENTION_MS = 7 * DAY_MS;
