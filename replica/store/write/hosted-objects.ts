/**
 * Writes the rows of a restricted host, which has no replica in the cluster, as local transactions. Each
 * write states the wanted result and changes nothing if the rows already match, so it can be repeated.
 *
 * Besides its machines, a host has these rows in `nodes`. A registration has no address, so that column holds
 * a record instead:
 *
 *     row                                        `address`
 *     the host                                   the host's address
 *     the registration of a member's actor       that member's lease on the host
 *     the registration of the host's own actor   the host's signed identity
 */
import type Database from "better-sqlite3";
import { restrictedMachineId } from "#model/rows/grants.ts";
import type { HostedMachine, HostedOutcome, HostedWrite } from "#model/rows/hosted-machine.ts";
import { joinVia } from "#model/rows/service-via.ts";
import { registrationToId } from "../../core/change-stream/owner-rule.ts";
import type { LocalCommit } from "../../types.ts";
import { withNamesInFile } from "../schema/own-tables.ts";
import type { WriteContext } from "../store-parts.ts";
import type { NodeDocument, StoredObject } from "./objects.ts";

interface LeaseWrite {
  readonly host: string;
  readonly lease: string;
  readonly node: NodeDocument | null;
  readonly identity?: string | null;
}

export class HostedObjects {
  readonly #context: WriteContext;
  readonly #statements = new Map<string, Database.Statement>();

  constructor(context: WriteContext) {
    this.#context = context;
  }

  putMachine(
    { host, id, machine, mayInsert, mayUpdate }: HostedWrite,
    ts: bigint,
  ): { commit: LocalCommit | null; outcome: HostedOutcome } {
    const { objects } = this.#context.parts();
    const stored = objects.get("machines", id);
    const outcome = outcomeOf(stored, machine, host);
    const isDelayed = outcome === "inserted" ? !mayInsert : outcome === "updated" && !mayUpdate;
    if (isDelayed) return { commit: null, outcome: "delayed" };
    // A delete that raced with an update on another member can leave services or checks behind.
    const hasOrphans = stored === null && this.#prepare(ANY_PART).get(id, id) !== undefined;
    if (outcome === "unchanged" && !hasOrphans) return { commit: null, outcome };
    // The ID proves that the row is the host's, even if its `node_id` has not arrived.
    const isForeign = stored !== null && stored.nodeId !== host;
    const writer = { ...this.#writer(host), ...(isForeign && { takeOverFrom: stored.nodeId }) };
    const commit = this.#context.write(ts, () => {
      if (hasOrphans) for (const sql of DELETE_PARTS) this.#prepare(sql).run(id);
      if (machine === null) return void objects.delete("machines", id, writer);
      objects.put("machines", machine, writer);
      objects.act({ kind: "cordon", id, isCordoned: machine.isCordoned }, writer);
      this.#prepare(SET_UPDATED_AT).run({ id, atMs: BigInt(machine.updatedAtMs) });
    });
    return { commit, outcome: outcome === "unchanged" ? "deleted" : outcome };
  }

  /**
   * Stores this replica's lease on a host in the row that registers it as one of the host's writers.
   * Also writes the host's own row, unless `node` is null, and its signed `identity`, if that is given.
   */
  putLease(
    { host, lease, node, identity = null }: LeaseWrite,
    ts: bigint,
  ): { commit: LocalCommit | null } {
    const { objects } = this.#context.parts();
    const commit = this.#context.write(ts, () => {
      this.#register(this.#context.ledger.actorId, host, lease);
      if (node === null) return;
      objects.put("nodes", node, this.#writer(host));
      if (identity !== null) this.#register(node.actorId, host, identity);
    });
    return { commit };
  }

  /** Returns the IDs of a host's machines, including those of which only services or checks remain. */
  listIds(host: string): string[] {
    // The first character of an ID is ASCII.
    const [from, to] = [restrictedMachineId(host, ""), restrictedMachineId(host, "\u{80}")];
    return this.#prepare(IDS).pluck().all({ from, to }) as string[];
  }

  /** Registers an actor as a writer for a host, and stores a lease or an identity in that row. */
  #register(actorId: NodeDocument["actorId"], host: string, record: string): void {
    this.#context.parts().objects.register(actorId, this.#writer(host));
    const id = registrationToId({ actorId, nodeId: host });
    this.#prepare(SET_REGISTRATION_RECORD).run({ id, record });
  }

  #writer(host: string) {
    return { nodeId: host, nowMs: this.#context.clocks.wallMs() };
  }

  #prepare(sql: string): Database.Statement {
    const { database } = this.#context;
    return this.#statements.getOrInsertComputed(sql, () =>
      database.prepare(withNamesInFile(database, sql)),
    );
  }
}

function outcomeOf(
  stored: StoredObject<"machines"> | null,
  wanted: HostedMachine | null,
  host: string,
): Exclude<HostedOutcome, "delayed"> {
  if (wanted === null) return stored === null ? "unchanged" : "deleted";
  if (stored === null) return "inserted";
  const present = { ...stored, isCordoned: stored.cordonedAtMs !== undefined };
  if (stored.nodeId === host && contentOf(present) === contentOf(wanted)) return "unchanged";
  return isInService(present) && !isInService(wanted) ? "withdrawn" : "updated";
}

function isInService({ state, isCordoned, checks }: HostedMachine): boolean {
  return state === "started" && !isCordoned && checks.every(({ status }) => status !== "critical");
}

function contentOf(machine: HostedMachine): string {
  const { appId, region, state, version, isCordoned, updatedAtMs } = machine;
  const parts = [
    ...machine.services.map((one) => [
      one.name,
      joinVia(one),
      one.protocol,
      one.softLimit,
      one.hardLimit,
      one.serverName,
      one.connectAs,
    ]),
    ...machine.checks.map(({ service, name, status }) => [service, name, status]),
  ];
  const sorted = parts.map((part) => JSON.stringify(part)).toSorted();
  return JSON.stringify([appId, region, state, version, isCordoned, updatedAtMs, sorted]);
}

const ANY_PART = `SELECT 1 FROM patina_services WHERE machine_id = ?
  UNION ALL SELECT 1 FROM patina_checks WHERE machine_id = ? LIMIT 1`;
const DELETE_PARTS = [
  "DELETE FROM patina_services WHERE machine_id = ?",
  "DELETE FROM patina_checks WHERE machine_id = ?",
];
const SET_UPDATED_AT =
  "UPDATE patina_machines SET updated_at = :atMs WHERE id = :id AND updated_at IS NOT :atMs";
const SET_REGISTRATION_RECORD =
  "UPDATE patina_nodes SET address = :record WHERE id = :id AND address IS NOT :record";
const IDS = `SELECT id FROM patina_machines WHERE id > :from AND id < :to
  UNION SELECT machine_id FROM patina_services WHERE machine_id > :from AND machine_id < :to
  UNION SELECT machine_id FROM patina_checks WHERE machine_id > :from AND machine_id < :to`;
