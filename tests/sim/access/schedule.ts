/**
 * Runs one random schedule of writes, deliveries and restarts for one app on four hosts, and checks every edge
 * after each step.
 */
import { errorCode, errorText } from "#base/errors.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { GENERATIONS_KEPT } from "#model/rows/access-versions.ts";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";
import { resolveAccess } from "#proxy/filters/access-resolution.ts";
import { protectionDigestsOf } from "#proxy/filters/protection-changes.ts";
import { digestOf } from "#replica/store/access/access-history.ts";
import { REPLACED_RETENTION_MS } from "#replica/store/access/version-plans.ts";
import { run, startEpochs } from "#replica/store/collection/collection-fixture.ts";
import { apply, pick, serve, StoreFolder } from "#replica/store/store-fixture.ts";
import type { ActorId, Changeset, LocalCommit } from "#replica/types.ts";
import {
  AccessHost,
  APP,
  CURRENT,
  HOSTNAME,
  REGION,
  type Release,
  type Served,
} from "./access-host.ts";
import { Causality, type Knowledge, receive, type Write } from "./causality.ts";
import { ALL, columnOf, KINDS, refusalsOf, settingsOf } from "./refusals.ts";

export interface ScheduleOptions {
  readonly seed: number;
  /** If true, a host receives all earlier writes before it edits the app. Deliveries to edges stay random. */
  readonly isSequential: boolean;
  /** If present, hosts switch between this release and the current one, and one writes like Corrosion. */
  readonly previous?: Release | undefined;
}

interface Member extends Knowledge {
  readonly host: AccessHost;
  /** The refusals of the last accepted copy of the host's file. */
  file: number;
}

interface Transaction {
  readonly changesets: readonly Changeset[];
  write?: Write;
}

type Version = { readonly actorId: ActorId; readonly version: number };

/** Rejects with the steps so far if a check fails. Otherwise returns the situations that have occurred. */
export async function runSchedule(options: ScheduleOptions): Promise<ReadonlySet<string>> {
  const schedule = new Schedule(options);
  try {
    await schedule.run();
    return schedule.situations;
  } catch (error) {
    const text = `seed ${options.seed}: ${errorText(error)}\n${schedule.trace.join("\n")}`;
    throw new Error(text, { cause: error });
  } finally {
    schedule.close();
  }
}

class Schedule {
  readonly trace: string[] = [];
  readonly situations = new Set<string>();
  readonly #options: ScheduleOptions;
  readonly #prng: Prng;
  readonly #folder = new StoreFolder();
  readonly #members: readonly Member[];
  readonly #causality: Causality;
  /** The transactions by `keyOf`. Those that a new replica ID has republished are missing. */
  readonly #transactions = new Map<string, Transaction>();
  #committed: Transaction[] = [];
  #wallMs = 1_750_000_000_000;
  /** The refusals of the latest edit, and whether the app has been deleted since. */
  #latest = { refusals: 0, isDeleted: false };
  #machines = 0;
  /**
   * Whether a guard of the previous release may be obsolete, because its host lagged or SQL without a version has
   * removed its rule. As in that release, the guard then closes the app until a sweep.
   */
  #hasOldGuard = false;

  constructor(options: ScheduleOptions) {
    const { seed, isSequential, previous = CURRENT } = options;
    this.#options = options;
    this.#prng = createPrng([seed, Number(isSequential)]);
    this.#causality = new Causality(isSequential);
    const surroundings = {
      folder: this.#folder,
      wallMs: () => (this.#wallMs += 1_000),
      onCommit: ({ store }: AccessHost, { version, changesets }: LocalCommit) => {
        const transaction = { changesets };
        this.#transactions.set(keyOf({ actorId: store.actorId, version }), transaction);
        this.#committed.push(transaction);
      },
    };
    this.#members = ["a", "b", "c", "d"].map((name, at) => ({
      host: new AccessHost(name, at < 2 && seed % 2 === 0 ? CURRENT : previous, surroundings),
      certain: new Set(),
      possible: new Set(),
      file: 0,
    }));
  }

  async run(): Promise<void> {
    const first = this.#members[0] as Member;
    // Otherwise, the hostname and machines race with the first rule.
    const isLive = this.#options.seed % 4 !== 3;
    if (isLive) await this.#publishRoutes(first);
    await this.#settle();
    const actions = this.#listActions(isLive);
    for (let step = 0; step < STEPS; step++) {
      const member = pick(this.#prng, this.#members);
      const [name, action] = pick(this.#prng, actions);
      if (this.#isAgent(member) && !AGENT_ACTIONS.includes(name)) continue;
      const { host } = member;
      this.trace.push(`${step} ${host.name}${host.isCurrent ? "" : " (previous)"} ${name}`);
      await action(member);
      this.#check(member);
    }
    this.trace.push("the end");
    await this.#publishRoutes(first);
    await this.#settle();
    for (const { host } of this.#members)
      if (!host.isCurrent && host.name !== AGENT) host.restart(CURRENT);
    // A table that is built from the start must equal those that have followed the changes.
    first.host.restart();
    await this.#settle();
    this.trace.push("an admin publishes the app");
    const refusals = this.#change(this.#latest.refusals).refusals;
    await this.#put(first, refusals);
    await this.#passWeek();
    const { heads, rows } = first.host.history();
    if (first.host.served() !== refusals) throw new Error("an admin's PUT does not apply");
    if (rows.versions.length > heads.length) throw new Error("replaced versions remain");
  }

  close(): void {
    for (const { host } of this.#members) host.store.close();
    this.#folder.remove();
  }

  #listActions(isLive: boolean) {
    const { isSequential, previous } = this.#options;
    const inTurn = (action: (member: Member) => unknown) => (member: Member) => {
      if (isSequential) this.#catchUp(member);
      return action(member);
    };
    const weighted: Record<string, [number, (member: Member) => unknown]> = {
      broadcast: [10, (member) => this.#deliverOne(member, { isSync: false })],
      sync: [14, (member) => this.#deliverOne(member, { isSync: true })],
      "catch up": [3, (member) => this.#catchUp(member)],
      put: [3, inTurn((one) => this.#put(one, this.#change(this.#baseOf(one)).refusals))],
      patch: [3, inTurn((member) => this.#patch(member))],
      "edit file": [2, inTurn((member) => this.#editFile(member))],
      sql: [3, inTurn((member) => this.#writeSql(member))],
      "other setting": [4, inTurn((member) => this.#touch(member))],
      "take over": [2, inTurn((member) => this.#takeOver(member))],
      delete: [isLive ? 1 : 0, inTurn((member) => this.#delete(member))],
      routes: [3, (member) => this.#publishRoutes(member)],
      sweep: [4, ({ host }) => host.backend.act({ kind: "sweepGuards" })],
      "new replica ID": [1, (member) => this.#renew(member)],
      "switch release": [
        previous ? 3 : 0,
        ({ host }) => host.restart(host.isCurrent ? previous : CURRENT),
      ],
      week: [1, () => this.#passWeek()],
    };
    return Object.entries(weighted).flatMap(([name, [weight, action]]) =>
      Array.from({ length: weight }, () => [name, action] as const),
    );
  }

  /** The SQL of the previous release writes what Corrosion does: no version, guard or marked timestamp. */
  #isAgent({ host }: Member): boolean {
    return host.name === AGENT && !host.isCurrent;
  }

  #change(refusals: number) {
    const kind = pick(this.#prng, KINDS);
    const value = this.#prng.below(4) === 0 ? 0 : pick(this.#prng, [...kind.values.keys()]);
    return { kind, refusals: (refusals & ~kind.bits) | value };
  }

  /** Returns the settings from which a writer starts. */
  #baseOf({ host }: Member): number {
    return this.#options.isSequential ? this.#latest.refusals : storedRefusalsOf(host);
  }

  async #put(member: Member, refusals: number): Promise<void> {
    const { backend, asOwner } = member.host;
    const app = { id: APP, name: "", settings: columnOf(refusals) };
    await this.#edit(member, ALL, () => backend.put("apps", app, asOwner));
  }

  async #patch(member: Member): Promise<void> {
    if (!(await this.#takeOver(member))) return;
    const { kind, refusals } = this.#change(0);
    const unset = kind.names.map((name) => ({ name, key: null }));
    const patch = { set: settingsOf(refusals), unset };
    await this.#edit(member, kind.bits, () => member.host.backend.patchApp(APP, patch));
  }

  async #editFile(member: Member): Promise<void> {
    const { backend, asOwner, isCurrent } = member.host;
    const accepted = this.#options.isSequential ? this.#latest.refusals : member.file;
    const { kind, refusals } = this.#change(accepted);
    const app = { id: APP, name: "", settings: columnOf(refusals) };
    const permission = { edited: protectionDigestsOf(columnOf(accepted)) };
    const mayRemove = isCurrent ? accepted | (refusals & kind.bits && kind.bits) : ALL;
    const write = () => backend.put("apps", app, { ...asOwner, ...(isCurrent && { permission }) });
    if (await this.#edit(member, mayRemove, write)) member.file = refusals;
  }

  async #writeSql(member: Member): Promise<void> {
    const { host } = member;
    const column = columnOf(this.#change(this.#baseOf(member)).refusals);
    this.#hasOldGuard ||= !host.isCurrent;
    await this.#edit(member, ALL, () => host.sql(UPSERT, APP, host.name, column));
  }

  async #touch(member: Member): Promise<void> {
    if (!(await this.#takeOver(member))) return;
    const { backend, store } = member.host;
    const via = store.objects.get("apps", APP)?.settings?.includes('"via":true') !== true;
    await this.#write(member, "carry", 0, () => backend.patchApp(APP, { set: { via }, unset: [] }));
  }

  /** Returns false if the app has no row. */
  async #takeOver(member: Member): Promise<boolean> {
    const { backend, asOwner } = member.host;
    if (asOwner.takeOverFrom === undefined) return false;
    const action = { kind: "takeOver", objectKind: "apps", id: APP } as const;
    return this.#write(member, "carry", 0, () => backend.act(action, asOwner));
  }

  async #delete(member: Member): Promise<void> {
    const { backend, asOwner } = member.host;
    if (asOwner.takeOverFrom === undefined) return;
    await this.#write(member, "carry", 0, () => backend.remove("apps", APP, asOwner));
    this.#latest = { ...this.#latest, isDeleted: true };
  }

  async #publishRoutes(member: Member): Promise<void> {
    const { backend, store } = member.host;
    const web = {
      name: "web",
      address: "192.0.2.1:80",
      protocol: "http",
      softLimit: 0,
      hardLimit: 0,
    };
    this.#hasOldGuard ||= !member.host.isCurrent && !this.#hasAll(member);
    const id = `machine-${++this.#machines}`;
    const machine = {
      id,
      appId: APP,
      region: REGION,
      state: "started",
      services: [web],
      checks: [],
    };
    await this.#write(member, "route", 0, () => backend.put("machines", machine));
    if (store.objects.get("hostnames", HOSTNAME) === null)
      await this.#write(member, "route", 0, () =>
        backend.put("hostnames", { id: HOSTNAME, appId: APP }),
      );
  }

  async #edit(member: Member, mayRemove: number, work: () => unknown): Promise<boolean> {
    const isWritten = await this.#write(member, "edit", mayRemove, work);
    if (isWritten) this.#latest = { refusals: storedRefusalsOf(member.host), isDeleted: false };
    return isWritten;
  }

  /** Returns false if the write is rejected, which only a concurrent one may be. */
  async #write(member: Member, kind: Write["kind"], mayRemove: number, work: () => unknown) {
    const { host } = member;
    this.#committed = [];
    try {
      await work();
    } catch (error) {
      const isRejection =
        errorCode(error) === "STORE_CHANGED" || /file lacks/.test(errorText(error));
      if (this.#options.isSequential || !isRejection) throw error;
      this.situations.add("rejected write");
      this.trace.push(`  rejected: ${errorText(error).slice(0, 70)}`);
      return false;
    }
    const { rows, unsettled } = host.history();
    const refusals = kind === "route" && unsettled !== null ? 0 : storedRefusalsOf(host);
    const label = this.trace.findLast((line) => !line.startsWith(" ")) ?? "";
    const isVersioned = host.isCurrent;
    const [transaction] = this.#committed;
    // An edit that changes nothing is not replicated.
    if (transaction === undefined) return true;
    const fields = { label, kind, refusals, mayRemove, isVersioned, clock: rows.clock };
    transaction.write = this.#causality.add(member, fields);
    const number = [...this.#transactions.values()].indexOf(transaction);
    this.trace.push(`  #${number}: ${kind} ${refusals.toString(2)} at ${rows.clock.join(".")}`);
    return true;
  }

  #renew({ host }: Member): void {
    const { isOverridden, access, rows } = host.history();
    const isEarlier = access === EMPTY_SETTINGS || JSON.stringify(rows).includes(digestOf(access));
    // As documented, a new ID undoes an edit without a version that returns to earlier settings.
    if (isOverridden && isEarlier) return;
    host.store.requestNewIdentity();
    host.restart();
  }

  /** Lets replaced versions and guards expire, and collects their tombstones. */
  async #passWeek(): Promise<void> {
    await this.#settle();
    this.#wallMs += REPLACED_RETENTION_MS;
    await this.#settle();
    const [leader, ...others] = this.#members.map(({ host }) => host.store);
    for (let epoch = 0; leader !== undefined && epoch < 2; epoch++) {
      startEpochs(leader, 1);
      for (const store of others) {
        run(store, "adopt", run(leader, "offer"));
        while (store.collector.view.isPurgeDue) run(store, "purge");
      }
    }
    await this.#settle();
  }

  /** Delivers all writes and runs all sweeps. All edges of the current release must then agree. */
  async #settle(): Promise<void> {
    for (let round = 0; round < 3; round++)
      for (const member of this.#members) {
        this.#catchUp(member);
        if (round < 2 && !this.#isAgent(member))
          await member.host.backend.act({ kind: "sweepGuards" });
      }
    for (const member of this.#members) this.#check(member, { isSettled: true });
    this.#hasOldGuard = false;
    const edges = this.#members.map(({ host }) => host).filter(({ isCurrent }) => isCurrent);
    const all = edges.map((host) => host.served());
    if (new Set(all).size > 1) throw new Error(`edges disagree: ${all.map(describe).join(", ")}`);
  }

  #hasAll(member: Member): boolean {
    return this.#members.every((peer) => missingVersions(member, peer).length === 0);
  }

  #catchUp(member: Member): void {
    for (const peer of this.#members)
      for (const version of missingVersions(member, peer)) this.#sync(member, peer, version);
    for (const write of this.#causality.writes) receive(member, write, { isComplete: true });
  }

  #deliverOne(member: Member, { isSync }: { isSync: boolean }): void {
    const peer = pick(
      this.#prng,
      this.#members.filter((one) => one !== member),
    );
    const version = this.#prng.pick(this.#inOrder(missingVersions(member, peer)));
    if (version === undefined) return;
    const transaction = this.#transactions.get(keyOf(version));
    const number = [...this.#transactions.keys()].indexOf(keyOf(version));
    this.trace.push(`  #${number} from ${peer.host.name}`);
    if (isSync || transaction === undefined) return this.#sync(member, peer, version);
    apply(member.host.store, transaction.changesets);
    if (transaction.write) receive(member, transaction.write, { isComplete: true });
  }

  /** Actor IDs are random, so they must not decide which version a seed picks. */
  #inOrder(versions: Version[]): Version[] {
    const keys = [...this.#transactions.keys()];
    return versions.toSorted((one, other) => keys.indexOf(keyOf(one)) - keys.indexOf(keyOf(other)));
  }

  #sync(member: Member, peer: Member, { actorId, version }: Version): void {
    const changesets = serve(peer.host.store, actorId, { start: version, end: version });
    apply(member.host.store, changesets);
    const transaction = this.#transactions.get(keyOf({ actorId, version }));
    const isComplete = countChanges(changesets) === countChanges(transaction?.changesets ?? []);
    if (transaction?.write) receive(member, transaction.write, { isComplete });
    // A sweep or a republished row can carry the effect of any write that the peer has.
    else for (const write of peer.possible) member.possible.add(write);
  }

  #check(member: Member, { isSettled = false } = {}): void {
    const { host } = member;
    const { isSequential } = this.#options;
    const served = host.served();
    const fail = (problem: string): never => {
      const rows = JSON.stringify(host.history().rows);
      throw new Error(`${host.name} ${problem}, and serves ${describe(served)} from ${rows}`);
    };
    if (served === "unreachable" || this.#isAgent(member)) return;
    const { refusals, isDeleted } = this.#latest;
    const expected = isDeleted && refusals !== 0 ? "closed" : refusals;
    const awaitsSweep = !host.isCurrent || (served === "closed" && this.#hasOldGuard);
    if (
      isSequential &&
      served !== expected &&
      (isSettled || (!awaitsSweep && this.#hasAll(member)))
    )
      fail(`has all edits, of which the last is ${describe(expected)}`);
    const lacked = this.#causality.writes.filter(
      (one) => one.kind !== "route" && !member.certain.has(one),
    );
    if (!host.isCurrent || lacked.length >= GENERATIONS_KEPT) return;
    const { unsettled, isOverridden } = host.history();
    const resolution = unsettled && resolveAccess(unsettled, { appId: APP });
    if (isOverridden) this.situations.add("unversioned edit applies");
    if (served === "closed") this.situations.add(`closed: ${resolution?.closed ?? "guard"}`);
    else if (resolution?.isOverruled) this.situations.add("version overrules column");
    if (isSequential && resolution?.closed === "conflict")
      fail("has a conflict between sequential edits");
    const weakening = served === "closed" ? null : this.#causality.findWeakening(member, served);
    if (weakening !== null) fail(weakening);
  }
}

function storedRefusalsOf(host: AccessHost): number {
  const refusals = refusalsOf(host.history().rows.column);
  return refusals === "closed" ? 0 : refusals;
}

function missingVersions({ host }: Member, peer: Member): Version[] {
  const own = host.store.ledger.bookkeeping;
  const offered = peer.host.store.ledger.bookkeeping;
  return [...offered.actors()].flatMap((actorId) =>
    Array.from({ length: offered.head(actorId) }, (_, at) => ({ actorId, version: at + 1 })).filter(
      ({ version }) => {
        const range = { start: version, end: version };
        return offered.contains(actorId, range) && !own.contains(actorId, range);
      },
    ),
  );
}

function keyOf({ actorId, version }: Version): string {
  return `${actorId} ${version}`;
}

function countChanges(changesets: readonly Changeset[]): number {
  return changesets.reduce((count, one) => count + ("changes" in one ? one.changes.length : 0), 0);
}

function describe(served: Served): string {
  return served.toString(2);
}

const STEPS = 90;
const AGENT = "d";
const AGENT_ACTIONS = ["broadcast", "sync", "catch up", "sql"];
const UPSERT =
  "INSERT INTO apps (id, node_id, settings) VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET settings = excluded.settings";
