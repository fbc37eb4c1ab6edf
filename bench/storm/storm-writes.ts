/**
 * Defines the writes of the storm's hosts. Every version is computed from its number, so nothing is stored.
 *
 * A host's first version creates its machines. Each later one gives the next machine a new address, and sets
 * its `updated_at` to the version.
 */
import { unixMsToNtp64 } from "#replica/core/hlc.ts";
import { packKey } from "#replica/core/wire/packed-key.ts";
import type {
  ActorId,
  Changeset,
  ColumnChange,
  FullChangeset,
  SqlValue,
  VersionRange,
} from "#replica/types.ts";

/** Number of machines of each host, which is also the number of versions after which one is overwritten. */
const MACHINES = 200;

export class StormHost {
  readonly actorId: ActorId;
  readonly #name: string;
  readonly #serviceKeys: readonly Uint8Array[];
  /** The latest version. */
  head = 0;

  constructor(index: number) {
    this.actorId = `57000000-0000-4000-8000-${String(index).padStart(12, "0")}`;
    this.#name = `storm-${index}`;
    this.#serviceKeys = Array.from({ length: MACHINES }, (_, at) =>
      packKey([this.#idOf(at), "web"]),
    );
  }

  /** The sum of `updated_at` over the host's services on a replica that has every version. */
  get checksum(): number {
    const versions = Array.from({ length: MACHINES }, (_, age) => this.head - age);
    return versions.reduce((sum, version) => sum + Math.max(1, version), 0);
  }

  write(): FullChangeset {
    this.head += 1;
    return this.#changesetOf(this.head);
  }

  /** Returns versions as a store does for sync: newest first, and those that are overwritten as empty. */
  read({ start, end }: VersionRange): Changeset[] {
    const oldestLive = Math.max(start, 2, this.head - MACHINES + 1);
    const changesets: Changeset[] = [];
    for (let version = end; version >= oldestLive; version--)
      changesets.push(this.#changesetOf(version));
    const versions = { start: Math.max(start, 2), end: Math.min(end, oldestLive - 1) };
    if (versions.start <= versions.end)
      changesets.push({ kind: "empty", actorId: this.actorId, versions, ts: stampNow() });
    if (start === 1) changesets.push(this.#changesetOf(1));
    return changesets;
  }

  #changesetOf(version: number): FullChangeset {
    const changes = version === 1 ? this.#creations() : this.#move(version);
    const lastSeq = changes.length - 1;
    const seqs = { start: 0, end: lastSeq };
    return { kind: "full", actorId: this.actorId, version, changes, seqs, lastSeq, ts: stampNow() };
  }

  #move(version: number): ColumnChange[] {
    const pk = this.#serviceKeys[version % MACHINES] as Uint8Array;
    const table = "services";
    const colVersion = version;
    const cl = 1;
    return [
      { table, pk, cid: "address", val: addressOf(version), colVersion, seq: 0, cl },
      { table, pk, cid: "updated_at", val: BigInt(version), colVersion, seq: 1, cl },
    ];
  }

  #creations(): ColumnChange[] {
    const changes: ColumnChange[] = [];
    const insert = (table: string, pk: Uint8Array, values: Record<string, SqlValue>): void => {
      const row = { ...values, node_id: this.#name, updated_at: 1n };
      for (const [cid, val] of Object.entries(row))
        changes.push({ table, pk, cid, val, colVersion: 1, seq: changes.length, cl: 1 });
    };
    for (const [at, serviceKey] of this.#serviceKeys.entries()) {
      const id = this.#idOf(at);
      insert("machines", packKey([id]), { app_id: id, region: "lo", state: "started" });
      const limits = { soft_limit: 0n, hard_limit: 0n };
      insert("services", serviceKey, { address: addressOf(1), protocol: "http", ...limits });
    }
    return changes;
  }

  #idOf(machine: number): string {
    return `${this.#name}-${machine}`;
  }
}

/** Returns a loopback address. The storm's apps have no hostnames, so nothing connects to it. */
function addressOf(version: number): string {
  return `127.255.0.1:${10_000 + (version % 50_021)}`;
}

function stampNow(): bigint {
  return unixMsToNtp64(Date.now());
}
