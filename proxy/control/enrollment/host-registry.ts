/**
 * The hosts that have joined, stored in the signer's `hosts` directory. `ID.json` is a host's record,
 * or `ID.restricted` for a restricted host, which a signer of 0.2 must not read. `ID.removed` marks
 * the host as removed. Files are only ever added, so commands and the running signer
 * need no lock, and two signers merge their lists by taking the union.
 */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import { hostId, hostRecord, isRestricted, type HostList, type HostRecord } from "./protocol.ts";
import { listIfPresent, readIfPresent, readRecord, writePrivately } from "./record-files.ts";

export class HostRegistry {
  readonly #directory: string;
  readonly #cache = new Map<string, HostRecord>();
  readonly #removedAtMs = new Map<string, number>();

  constructor(caDirectory: string) {
    this.#directory = join(caDirectory, "hosts");
  }

  /** Returns all hosts in the order in which they joined, and the IDs of the removed ones. */
  async list(): Promise<HostList> {
    const list: HostList = { hosts: [], removed: [] };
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

  async find(id: string): Promise<HostRecord | null> {
    const record =
      (await readRecord(this.#fileOf(id, "json"), hostRecord)) ??
      (await readRecord(this.#fileOf(id, "restricted"), hostRecord));
    if (record !== null) this.#cache.set(id, record);
    return record;
  }

  async isRemoved(id: string): Promise<boolean> {
    return (await readIfPresent(this.#fileOf(id, "removed"))) !== null;
  }

  /** Returns when this signer recorded a host's removal. Copying the file can only make that later. */
  async removedAtMs(id: string): Promise<number> {
    const known = this.#removedAtMs.get(id) ?? (await stat(this.#fileOf(id, "removed"))).mtimeMs;
    this.#removedAtMs.set(id, known);
    return known;
  }

  async add(record: HostRecord): Promise<void> {
    const extension = isRestricted(record) ? "restricted" : "json";
    await writePrivately(this.#fileOf(record.id, extension), JSON.stringify(record));
  }

  async remove(id: string): Promise<void> {
    await writePrivately(this.#fileOf(id, "removed"), "");
  }

  /** Adds another signer's hosts and removals. Removals come first, in case the merge is interrupted. */
  async merge(other: HostList): Promise<void> {
    const own = await this.list();
    for (const id of new Set(other.removed).difference(new Set(own.removed))) await this.remove(id);
    const known = new Set(own.hosts.map(({ id }) => id));
    for (const record of other.hosts) if (!known.has(record.id)) await this.add(record);
  }

  #fileOf(id: string, extension: "json" | "restricted" | "removed"): string {
    return join(this.#directory, `${hostId.parse(id)}.${extension}`);
  }
}

/** Returns the hosts that have not been removed. */
export function activeHosts({ hosts, removed }: HostList): HostRecord[] {
  const removedIds = new Set(removed);
  return hosts.filter(({ id }) => !removedIds.has(id));
}
