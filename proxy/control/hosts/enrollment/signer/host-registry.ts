/**
 * The hosts that have joined, stored in the signer's `hosts` directory. `ID.json` is a host's record,
 * or `ID.restricted` for a restricted host. `ID.removed` marks
 * the host as removed. The `removals` directory has the statements that cannot be derived from those
 * files: revocations, take-overs, and removals of hosts that this signer has no record of.
 *
 * Commands only add files, so they need no lock against the running signer. Deleting the record of a
 * host that is not removed loses nothing, because the host's certificate contains a copy.
 */
import { rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { HOUR_MS } from "#base/text/duration.ts";
import {
  isAboutHost,
  isTakeover,
  statementIdOf,
  type RemovalStatement,
} from "#proxy/removals/removal.ts";
import {
  addressedAtMsOf,
  hostId,
  hostRecord,
  isRestricted,
  removalStatement,
  type HostList,
  type HostRecord,
} from "../protocol.ts";
import { listIfPresent, readIfPresent, readRecord, writePrivately } from "../record-files.ts";

export class HostRegistry {
  readonly #directory: string;
  readonly #statementDirectory: string;
  readonly #cache = new Map<string, HostRecord>();
  #statementByFile = new Map<string, RemovalStatement>();
  readonly #removedAtMs = new Map<string, number>();
  /** Recently deleted records, which a merge must not bring back from a signer that still has them. */
  readonly #forgottenUntilMs = new Map<string, number>();

  constructor(caDirectory: string) {
    this.#directory = join(caDirectory, "hosts");
    this.#statementDirectory = join(caDirectory, "removals");
  }

  /** Returns all hosts in the order in which they joined, the removed ones' IDs, and the statements. */
  async list(): Promise<HostList> {
    const list: HostList = { hosts: [], removed: [], statements: await this.statements() };
    for (const file of await listIfPresent(this.#directory)) {
      const [, id = "", kind] = /^([0-9a-f]{40})\.(json|restricted|removed)$/.exec(file) ?? [];
      if (kind === "removed") list.removed.push(id);
      if (kind === "removed" || kind === undefined) continue;
      const record = this.#cache.get(id) ?? (await this.find(id));
      if (record !== null) list.hosts.push(record);
    }
    list.hosts.sort((left, right) => left.joinedAtMs - right.joinedAtMs);
    return list;
  }

  async statements(): Promise<RemovalStatement[]> {
    const current = new Map<string, RemovalStatement>();
    for (const file of await listIfPresent(this.#statementDirectory)) {
      if (!file.endsWith(".json")) continue;
      const statement =
        this.#statementByFile.get(file) ??
        (await readRecord(join(this.#statementDirectory, file), removalStatement));
      if (statement !== null) current.set(file, statement);
    }
    this.#statementByFile = current;
    return [...current.values()];
  }

  async find(id: string): Promise<HostRecord | null> {
    const record =
      (await readRecord(this.#fileOf(id, "json"), hostRecord)) ??
      (await readRecord(this.#fileOf(id, "restricted"), hostRecord));
    if (record !== null) this.#cache.set(id, record);
    return record;
  }

  async isRemoved(id: string): Promise<boolean> {
    if ((await readIfPresent(this.#fileOf(id, "removed"))) !== null) return true;
    return (await this.statements()).some((one) => one.keys.includes(id) && !isTakeover(one));
  }

  /** Returns when this signer recorded a host's removal. Copying the file can only make that later. */
  async removedAtMs(id: string): Promise<number> {
    const known = this.#removedAtMs.get(id) ?? (await stat(this.#fileOf(id, "removed"))).mtimeMs;
    this.#removedAtMs.set(id, known);
    return known;
  }

  /** Stores a new or changed record. */
  async add(record: HostRecord): Promise<void> {
    const extension = isRestricted(record) ? "restricted" : "json";
    await writePrivately(this.#fileOf(record.id, extension), JSON.stringify(record));
    this.#cache.set(record.id, record);
    this.#forgottenUntilMs.delete(record.id);
  }

  async remove(id: string): Promise<void> {
    await writePrivately(this.#fileOf(id, "removed"), "");
  }

  /** Deletes a host's files. */
  async forget(id: string): Promise<void> {
    const nowMs = performance.now();
    for (const [other, untilMs] of this.#forgottenUntilMs)
      if (nowMs > untilMs) this.#forgottenUntilMs.delete(other);
    // A signer that has just started keeps the record for the host's whole expiry time.
    const { expireAfterMs = 0 } = this.#cache.get(id) ?? {};
    this.#forgottenUntilMs.set(id, nowMs + expireAfterMs + HOUR_MS);
    for (const extension of ["json", "restricted", "removed"] as const)
      await rm(this.#fileOf(id, extension), { force: true });
    this.#cache.delete(id);
    this.#removedAtMs.delete(id);
  }

  /** Stores authentic statements that have not expired, and applies them to the records. */
  async addStatements(statements: readonly RemovalStatement[], nowMs: number): Promise<void> {
    const fresh = statements.filter(({ expiresAtMs }) => expiresAtMs > nowMs);
    if (fresh.length === 0) return;
    const list = await this.list();
    const recorded = new Set(list.hosts.map(({ id }) => id));
    const removed = new Set(list.removed);
    const stored = new Set(list.statements.map(statementIdOf));
    for (const one of fresh) {
      const [id = ""] = one.keys;
      if (stored.has(statementIdOf(one)) || (removed.has(id) && recorded.has(id))) continue;
      if (recorded.has(id) && !isTakeover(one)) {
        await this.remove(id);
        continue;
      }
      const text = JSON.stringify(removalStatement.parse(one));
      await writePrivately(this.#statementFileOf(one), text);
      if (recorded.has(id)) await this.forget(id);
    }
  }

  async deleteExpiredStatements(nowMs: number): Promise<void> {
    for (const one of await this.statements())
      if (one.expiresAtMs <= nowMs) await rm(this.#statementFileOf(one), { force: true });
  }

  /** Adds another signer's hosts and removals. Removals come first, in case the merge is interrupted. */
  async merge(other: HostList, nowMs = Date.now()): Promise<void> {
    const ownRemoved = new Set((await this.list()).removed);
    for (const id of other.removed)
      if (!ownRemoved.has(id) && !this.#forgottenUntilMs.has(id)) await this.remove(id);
    await this.addStatements(other.statements, nowMs);
    await this.adopt(other.hosts.filter(({ id }) => !this.#forgottenUntilMs.has(id)));
  }

  /** Stores the authentic records that are new or have a later address, unless they are obsolete. */
  async adopt(records: readonly HostRecord[]): Promise<void> {
    const list = await this.list();
    const removed = new Set(list.removed);
    const banned = new Set(list.statements.filter(isAboutHost).flatMap(({ keys }) => keys));
    const byId = new Map(list.hosts.map((host) => [host.id, host]));
    const takenAtMs = new Map<string, number>();
    for (const { name, replaces, joinedAtMs } of [...list.hosts, ...records])
      if (replaces) takenAtMs.set(name, Math.max(joinedAtMs, takenAtMs.get(name) ?? 0));
    const isObsolete = ({ id, name, joinedAtMs }: HostRecord): boolean =>
      !removed.has(id) && (banned.has(id) || joinedAtMs < (takenAtMs.get(name) ?? 0));
    for (const record of records) {
      const known = byId.get(record.id);
      if (isObsolete(record) || (known && !isLater(record, known))) continue;
      await this.add(record);
      byId.set(record.id, record);
    }
    for (const host of list.hosts) if (isObsolete(host)) await this.forget(host.id);
  }

  #fileOf(id: string, extension: "json" | "restricted" | "removed"): string {
    return join(this.#directory, `${hostId.parse(id)}.${extension}`);
  }

  #statementFileOf(statement: RemovalStatement): string {
    return join(this.#statementDirectory, `${statementIdOf(statement)}.json`);
  }
}

/** Returns the hosts that have not been removed. */
export function activeHosts({ hosts, removed }: Omit<HostList, "statements">): HostRecord[] {
  const removedIds = new Set(removed);
  return hosts.filter(({ id }) => !removedIds.has(id));
}

/** Returns the names that the operator has removed at some time, whether or not they have joined again. */
export function removedNames({ hosts, removed, statements }: HostList): Set<string> {
  const removedIds = new Set(removed);
  const stated = statements.filter((one) => !isTakeover(one));
  return new Set(
    [...hosts.filter(({ id }) => removedIds.has(id)), ...stated].map((one) => one.name),
  );
}

/** A copy that has passed through a signer of 0.3 lacks `addressedAtMs` and the other later fields. */
function isLater(record: HostRecord, known: HostRecord): boolean {
  if (record.addressedAtMs === undefined) return false;
  return known.addressedAtMs === undefined || record.addressedAtMs > addressedAtMsOf(known);
}
