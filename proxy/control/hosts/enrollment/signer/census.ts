/**
 * A signer's knowledge of the running clusters, which it gets from the reports of their members.
 *
 * Liveness and ownership are taken from a report as they are, because members can change both anyway. Host
 * records and removals are adopted only with the signature of a CA.
 */
import { randomInt } from "node:crypto";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { createPrng } from "#base/prng.ts";
import { serialTask } from "#base/serial-task.ts";
import { statementIdOf, verifyRemoval } from "#proxy/removals/removal.ts";
import type { MemberReport, ReportedHost, Survey } from "../../removals/member-report.ts";
import type { Authority, CaDirectory } from "./ca-directory.ts";
import { verifyIdentity } from "../host-identity.ts";
import { activeHosts, type HostRegistry } from "./host-registry.ts";
import { GLOBAL, type MemberClient } from "./member-client.ts";
import { isRestricted, type GossipSettings, type HostRecord } from "../protocol.ts";
import type { RemovalIssuer } from "./removal-issuer.ts";
import { confirmationOf, unconfirmedTimes } from "./token-revocations.ts";

export interface CensusOptions {
  readonly client: MemberClient;
  /** The signing host's region. */
  readonly region: string;
  /** Resolves the member addresses that the operator has supplied. */
  readonly seeds: () => Promise<readonly string[]>;
  /** The signing host's own replica, once it runs. */
  readonly local?: { readonly address: string; report(survey: Survey): Promise<MemberReport> };
  /** The addresses to announce to members. */
  readonly signers: readonly string[];
}

interface SignerState {
  readonly directory: CaDirectory;
  readonly hosts: HostRegistry;
  readonly removals: RemovalIssuer;
  readonly nowMs: () => number;
}

/** A cluster is named by its region, by `GLOBAL`, or by an empty string if there is only one. */
interface ClusterState {
  readonly hosts: Map<string, ReportedHost>;
  readonly gossip: GossipSettings;
  readonly isComplete: boolean;
}

/** Additional requests for the next survey. */
interface Wanted {
  /** The hosts to contact directly. */
  readonly hosts: Map<string, HostRecord>;
  /** The names whose ownership to request. */
  readonly names: Set<string>;
  /** Whether to request the identities and removals. */
  isFull: boolean;
}

export class Census {
  /** The signers that members have reported. They are unverified. */
  reportedSigners: readonly string[] = [];
  readonly #state: SignerState;
  readonly #options: CensusOptions;
  readonly #refresh = serialTask(() => this.#survey());
  #first: Promise<void> | null = null;
  #isPerRegion = false;
  #clusters = new Map<string, ClusterState>();
  #downSinceMs = new Map<string, number>();
  /** Deadlines of the hosts that have joined or booted, and that no survey has found up since. */
  readonly #startingUntilMs = new Map<string, number>();
  #wanted: Wanted = { hosts: new Map(), names: new Set(), isFull: false };
  #owners = new Set<string>();
  /** The hosts that have responded themselves in the last survey, by name. */
  #responded = new Set<string>();
  /** The host names for which identities have been requested and no record has been seen, by cluster. */
  readonly #fetched = new Map<string, Set<string>>();
  /** The statements that each cluster has, and the members that have this signer's address. */
  readonly #delivered = new Map<string, Set<string>>();
  readonly #announced = new Map<string, Set<string>>();

  constructor(state: SignerState, options: CensusOptions) {
    this.#state = state;
    this.#options = options;
  }

  /** Whether any member has responded to the last survey. */
  get hasReports(): boolean {
    return this.#clusters.size > 0;
  }

  /** Resolves once the first survey has finished. Repeats it if it has failed. */
  ready(): Promise<void> {
    return (this.#first ??= this.#refresh().catch((error: unknown) => {
      this.#first = null;
      throw error;
    }));
  }

  /** Surveys all clusters, and also contacts `host` itself. */
  async refresh(host?: HostRecord): Promise<void> {
    if (host !== undefined && !isRestricted(host)) this.#wanted.hosts.set(host.id, host);
    await this.#refresh();
  }

  /** Surveys all clusters, and rebuilds missing records from the hosts' identities. */
  async fetchRecords(): Promise<void> {
    this.#wanted.isFull = true;
    await this.#refresh();
  }

  /** Returns those of the names that own apps or hostnames. */
  async ownersAmong(names: readonly string[]): Promise<ReadonlySet<string>> {
    for (const name of names) this.#wanted.names.add(name);
    await this.#refresh();
    return this.#owners;
  }

  /** Returns the row of a name in any cluster. */
  find(name: string): ReportedHost | undefined {
    const rows = [...this.#clusters.values()].flatMap(({ hosts }) => hosts.get(name) ?? []);
    return rows.find(({ isUp }) => isUp) ?? rows[0];
  }

  /** Returns for how long every survey has found a host down, or null if it is up. */
  downForMs(name: string): number | null {
    if (this.#isUp(name)) return null;
    const nowMs = this.#state.nowMs();
    return nowMs - this.#downSinceMs.getOrInsert(name, nowMs);
  }

  /** Records that a host is about to start, and makes `downForMs` start from zero. */
  expectStart(name: string): void {
    this.#downSinceMs.delete(name);
    this.#startingUntilMs.set(name, this.#state.nowMs() + STARTUP_MS);
  }

  /** Returns whether a host may lack a row only because it has not finished starting. */
  isStarting(name: string): boolean {
    return this.#startingUntilMs.has(name);
  }

  /** Returns whether a region has running edges, but no complete member there has responded. */
  isUnknown(region: string): boolean {
    const cluster = this.#clusters.get(this.#clusterOf(region));
    if (cluster !== undefined) return !cluster.isComplete && this.liveMembers(region).length > 1;
    return this.#liveIn(GLOBAL).some((edge) => edge.region === region);
  }

  /** Returns the members that are up in a region's cluster, or in `GLOBAL`. */
  liveMembers(region: string): (ReportedHost & { address: string })[] {
    return this.#liveIn(this.#clusterOf(region));
  }

  /** Returns the settings of a region's cluster or of `GLOBAL`, or null if no member has responded. */
  gossipOf(region: string): GossipSettings | null {
    return this.#clusters.get(this.#clusterOf(region))?.gossip ?? null;
  }

  /** Sends new removals to the other clusters, and this signer's address to members that may lack it. */
  async notifyMembers(): Promise<void> {
    const { client, local, signers, region } = this.#options;
    const { removals, nowMs } = this.#state;
    const notify = async (cluster: string): Promise<void> => {
      const live = this.#liveIn(cluster).filter(({ address }) => address !== local?.address);
      if (cluster !== this.#clusterOf(region)) {
        const all = await removals.issue(cluster, nowMs());
        const known = this.#delivered.get(cluster);
        const fresh = all.filter((one) => known?.has(statementIdOf(one)) !== true);
        const targets = sample(live, FANOUT).map(({ address }) => address);
        if (fresh.length > 0 && (await client.deliver(cluster, targets, fresh)))
          this.#delivered.set(cluster, new Set(all.map(statementIdOf)));
      }
      const before = this.#announced.get(cluster);
      const announced = new Set(live.map(({ name, address }) => `${name} ${address}`));
      const due = live.filter(({ name, address }) => before?.has(`${name} ${address}`) !== true);
      const targets = due.map(({ address }) => address);
      const survey = { detail: "none" as const, signers: [...signers], names: [] };
      for (const [at, report] of (await client.survey(cluster, targets, survey)).entries())
        if (report === null) announced.delete(`${due[at]?.name} ${targets[at]}`);
      this.#announced.set(cluster, announced);
    };
    await Promise.all([...this.#clusters.keys()].filter((one) => one !== GLOBAL).map(notify));
  }

  /** Each round can reveal the members of further clusters: a region, the global one, the other regions. */
  async #survey(): Promise<void> {
    const { directory, hosts, nowMs } = this.#state;
    const wanted = this.#wanted;
    this.#wanted = { hosts: new Map(), names: new Set(), isFull: false };
    this.#isPerRegion = (await directory.global()) !== null;
    const names = this.#isPerRegion ? [GLOBAL, ...(await directory.regions())] : [""];
    const seeds = await this.#options.seeds();
    const authorities = await directory.all();
    const reports: MemberReport[] = [];
    const tried = new Set<string>();
    const next = new Map<string, ClusterState>();
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const records = activeHosts(await hosts.list());
      const context = { authorities, records, seeds, wanted, next, tried };
      const pending = names.filter((cluster) => !next.has(cluster));
      const knownBefore = next.size;
      await Promise.all(
        pending.map(async (cluster) => {
          const [first, ...others] = await this.#surveyCluster(cluster, context);
          if (first === undefined) return;
          reports.push(first, ...others);
          next.set(cluster, combine([first, ...others]));
        }),
      );
      if (next.size === knownBefore) break;
    }
    const certificates = authorities.map(({ certificate }) => certificate);
    this.#clusters = next;
    this.#owners = new Set(reports.flatMap(({ owners }) => owners));
    this.#responded = new Set(
      reports.flatMap(({ identity }) => verifyIdentity(identity ?? "", certificates)?.name ?? []),
    );
    this.reportedSigners = [...new Set(reports.flatMap(({ signers }) => signers))];
    const rows = [...next.values()].flatMap((cluster) => [...cluster.hosts.values()]);
    const down = [...activeHosts(await hosts.list()), ...rows].filter(
      (one) => !this.#isUp(one.name),
    );
    const before = this.#downSinceMs;
    this.#downSinceMs = new Map(down.map(({ name }) => [name, before.get(name) ?? nowMs()]));
    for (const [name, untilMs] of this.#startingUntilMs)
      if (this.#isUp(name) || nowMs() >= untilMs) this.#startingUntilMs.delete(name);
  }

  async #surveyCluster(cluster: string, context: RoundContext): Promise<MemberReport[]> {
    const { client, local, region } = this.#options;
    const { wanted, records, seeds, tried } = context;
    const fetched = this.#fetched.get(cluster);
    const recorded = new Set(records.map(({ name }) => name));
    // If one of these records is deleted, a later row of that name needs another request.
    for (const name of recorded) fetched?.delete(name);
    const rows = [...(this.#clusters.get(cluster)?.hosts.values() ?? [])];
    const isFull =
      wanted.isFull ||
      fetched === undefined ||
      unconfirmedTimes(await this.#state.hosts.statements()).length > 0 ||
      rows.some(({ name }) => !recorded.has(name) && !fetched.has(name));
    const names = cluster === GLOBAL ? [] : [...wanted.names];
    const survey: Survey = { detail: isFull ? "full" : "hosts", signers: [], names };
    const own = local && cluster === this.#clusterOf(region) ? [await local.report(survey)] : [];
    const isEnough = own.some(({ isComplete, hosts }) => isComplete && countUp(hosts) > 1);
    const direct = wanted.hosts.values().flatMap((host) => this.#addressOf(host, cluster));
    const targets = [...new Set([...direct, ...(isEnough ? [] : this.#targets(cluster, context))])]
      .filter((address) => address !== local?.address)
      .filter((address) => !tried.has(`${cluster} ${address}`));
    for (const address of targets) tried.add(`${cluster} ${address}`);
    const reports = [...own];
    for (const report of own) await this.#adopt(cluster, report, context, false);
    for (const [at, report] of (await client.survey(cluster, targets, survey)).entries()) {
      if (report === null) continue;
      // A host that was offline during its own removal responds too, but it has no live peers.
      const isWitness = seeds.includes(targets[at] ?? "") || countUp(report.hosts) > 1;
      if (await this.#adopt(cluster, report, context, isFull && isWitness)) reports.push(report);
    }
    if (isFull && reports.length > 0)
      this.#fetched.set(
        cluster,
        new Set(reports.flatMap((one) => one.hosts.map(({ name }) => name))),
      );
    return reports;
  }

  /** Returns false if the report comes from a removed host. */
  async #adopt(
    cluster: string,
    report: MemberReport,
    { authorities }: RoundContext,
    canConfirm: boolean,
  ): Promise<boolean> {
    const { hosts, nowMs } = this.#state;
    const keys = new Map(authorities.map(({ pin, certificate }) => [pin, certificate.publicKey]));
    const removals = report.removals.flatMap((one) => verifyRemoval(one, keys) ?? []);
    await hosts.addStatements(removals, nowMs());
    if (removals.length > 0) this.#delivered.set(cluster, new Set(removals.map(statementIdOf)));
    const certificates = authorities.map(({ certificate }) => certificate);
    const reporter = verifyIdentity(report.identity ?? "", certificates);
    if (reporter !== null && (await hosts.isRemoved(reporter.id))) return false;
    const records = report.identities.flatMap((one) => verifyIdentity(one, certificates) ?? []);
    await hosts.adopt(reporter === null ? records : [reporter, ...records]);
    // Only a host that joined before a restore can have the statements that the restore has lost.
    const times = canConfirm ? unconfirmedTimes(await hosts.statements()) : [];
    const confirmed = times.filter((atMs) => (reporter?.joinedAtMs ?? 0) < atMs);
    await hosts.addStatements(confirmed.map(confirmationOf), nowMs());
    return true;
  }

  /** Returns some live members if any are known, and otherwise every kind of candidate. */
  #targets(cluster: string, { records, seeds, next }: RoundContext): string[] {
    const live = this.#liveIn(cluster).filter(
      (one) => one.address !== this.#options.local?.address,
    );
    if (live.length > 0) return sample(live, FANOUT).map(({ address }) => address);
    const recorded = records.flatMap((host) => this.#addressOf(host, cluster));
    // The certificates of edges that joined with 0.3 lack an identity, so their other port is unknown.
    const guessed = [...next.values()]
      .flatMap(({ hosts }) => [...hosts.values()])
      .filter(
        ({ kind, isUp, region }) => kind === "edge" && isUp && [GLOBAL, region].includes(cluster),
      )
      .filter(({ name }) => !records.some((host) => host.name === name))
      .flatMap(({ address }) => (address === null ? [] : splitHostPort(address).host))
      .map((ip) => joinHostPort(ip, cluster === GLOBAL ? 8788 : 8787));
    const candidates = [
      ...recorded.slice(-FANOUT),
      ...sample([...recorded, ...guessed], CANDIDATES),
    ];
    return cluster === GLOBAL ? candidates : [...seeds, ...candidates];
  }

  #addressOf(host: HostRecord, cluster: string): string[] {
    if (cluster === GLOBAL) return host.global === null ? [] : [host.global.address];
    const isMember = !isRestricted(host) && this.#clusterOf(host.region) === cluster;
    return isMember ? [host.cluster.address] : [];
  }

  #liveIn(cluster: string): (ReportedHost & { address: string })[] {
    return [...(this.#clusters.get(cluster)?.hosts.values() ?? [])].flatMap((host) => {
      const { address, kind, isUp } = host;
      return isUp && kind !== "restricted" && address !== null ? [{ ...host, address }] : [];
    });
  }

  #isUp(name: string): boolean {
    return this.#responded.has(name) || this.find(name)?.isUp === true;
  }

  #clusterOf(region: string): string {
    return this.#isPerRegion || region === GLOBAL ? region : "";
  }
}

interface RoundContext {
  readonly authorities: readonly Authority[];
  readonly records: readonly HostRecord[];
  readonly seeds: readonly string[];
  readonly wanted: Wanted;
  /** The clusters that have responded in earlier rounds. */
  readonly next: ReadonlyMap<string, ClusterState>;
  readonly tried: Set<string>;
}

/** A host is up if any member reports it as up. */
function combine(reports: readonly [MemberReport, ...MemberReport[]]): ClusterState {
  const hosts = new Map<string, ReportedHost>();
  for (const host of reports.flatMap((report) => report.hosts))
    if (hosts.get(host.name)?.isUp !== true) hosts.set(host.name, host);
  const isComplete = reports.some((report) => report.isComplete);
  return { hosts, gossip: reports[0].gossip, isComplete };
}

function countUp(hosts: readonly ReportedHost[]): number {
  return hosts.filter(({ isUp, kind }) => isUp && kind !== "restricted").length;
}

export function sample<T>(items: readonly T[], count: number): T[] {
  return createPrng(randomInt(2 ** 32)).sample(items, count);
}

const ROUNDS_MAX = 3;
/** Time that a host may need between its join and its first row, even if its expiry time is shorter. */
const STARTUP_MS = 120_000;
/** Number of live members per cluster that are contacted. */
const FANOUT = 3;
/** Number of recorded hosts that are tried in a cluster without a known live member. */
const CANDIDATES = 32;
