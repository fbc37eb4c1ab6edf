/** Runs the writes of the object API, each as one replicated transaction, and records the early ones. */
import type { LocalCommit } from "../../types.ts";
import type { RowUpdate } from "../crsqlite/updated-rows.ts";
import { earlyWriteOf, timestampOf, type EarlyObjectWrite } from "../history/early-objects.ts";
import type { EarlyWrites } from "../history/early-writes.ts";
import type { WriteContext } from "../store-parts.ts";
import { HostRecords } from "./host-records.ts";
import type { ObjectWriter } from "./object-rows.ts";
import type { DocumentByKind, ObjectKind, SettingsSwap, SwapResult } from "./objects.ts";
import type { ObjectAction, WriteConditions } from "./write-conditions.ts";

interface ObjectWritesContext extends WriteContext {
  readonly early: EarlyWrites;
  readonly hasOwnerRule: boolean;
}

export class ObjectWrites {
  readonly #context: ObjectWritesContext;

  constructor(context: ObjectWritesContext) {
    this.#context = context;
  }

  put<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    ts: bigint,
    conditions?: WriteConditions,
  ): LocalCommit | null {
    const { objects } = this.#context.parts();
    const early = wholeWriteOf(kind, document.id, conditions);
    const work = (updates: RowUpdate[]): boolean => {
      const writer = { ...this.#writer(conditions), updates };
      objects.put(kind, document, writer);
      if (kind === "nodes") this.#registerActors(writer);
      return true;
    };
    if (conditions?.dryRun) return this.#rehearse(work).commit;
    const { commit } = this.#write(ts, early, work);
    // A transaction that changes no replicated row is rolled back, so the local check definitions
    // must be written separately.
    if (commit === null && "checks" in document) objects.putDefinitions(document);
    return commit;
  }

  patchApp(
    id: string,
    patch: SettingsSwap,
    ts: bigint,
  ): { commit: LocalCommit | null; result: SwapResult } {
    let result: SwapResult = "missing";
    const { commit } = this.#write(ts, { kind: "patch", id, ...patch }, () => {
      result = this.#context.parts().objects.patchApp(id, patch, this.#writer());
      return result === "written";
    });
    return { commit, result };
  }

  delete(kind: ObjectKind, id: string, ts: bigint, conditions?: WriteConditions): WriteResult {
    const work = (): boolean => {
      const existed = this.#context.parts().objects.delete(kind, id, this.#writer(conditions));
      if (existed && kind === "nodes") new HostRecords(this.#context).deleteRecords(id);
      return existed;
    };
    if (conditions?.dryRun) return this.#rehearse(work);
    return this.#write(ts, wholeWriteOf(kind, id, conditions), work, { mayArrive: true });
  }

  act(action: ObjectAction, ts: bigint, conditions?: WriteConditions): WriteResult {
    const { objects, tables } = this.#context.parts();
    const writer = this.#writer(conditions);
    if (action.kind !== "sweepGuards") {
      return this.#write(ts, earlyWriteOf(action, conditions), () => objects.act(action, writer));
    }
    const { sweep } = objects;
    const existed = tables.has("apps") && sweep.hasRows();
    const obsolete = existed ? sweep.findObsolete(writer, action.changedApps) : null;
    const commit = obsolete && this.#context.write(ts, () => sweep.remove(obsolete, writer));
    return { commit, existed: existed && (action.changedApps === undefined || sweep.hasWork) };
  }

  /**
   * `work` returns false if it found nothing to write to. An early write is recorded even if it changes
   * nothing, because the local rows may be out of date. With `mayArrive`, it is recorded for a
   * missing object too.
   */
  #write(
    ts: bigint,
    early: EarlyObjectWrite | null,
    work: (updates: RowUpdate[]) => boolean,
    { mayArrive = false } = {},
  ): WriteResult {
    let existed = false;
    const record = (): void => {
      if ((existed || mayArrive) && early !== null) this.#context.early.objectWritten(early);
    };
    const commit = this.#context.write(timestampOf(early, ts), (updates) => {
      existed = work(updates);
      record();
    });
    if (commit === null) record();
    return { commit, existed };
  }

  #rehearse(work: (updates: RowUpdate[]) => boolean): WriteResult {
    let existed = false;
    this.#context.parts().writer.rehearse((updates) => void (existed = work(updates)));
    return { commit: null, existed };
  }

  /** Rows keep their writer when an old copy takes a new actor ID, so the owner rule must know both. */
  #registerActors(writer: ObjectWriter): void {
    const { parts, early, hasOwnerRule, ledger, nodeId } = this.#context;
    const { objects } = parts();
    if (early.formerActor !== undefined) objects.register(early.formerActor, writer);
    if (hasOwnerRule || objects.hasRegistration(nodeId)) objects.register(ledger.actorId, writer);
  }

  #writer(conditions?: WriteConditions): ObjectWriter {
    return { ...conditions, nodeId: this.#context.nodeId, nowMs: this.#context.clocks.wallMs() };
  }
}

interface WriteResult {
  readonly commit: LocalCommit | null;
  readonly existed: boolean;
}

/** A host publishes its `nodes` row again by itself, so that write is not recorded. */
function wholeWriteOf(
  kind: ObjectKind,
  id: string,
  conditions?: WriteConditions,
): EarlyObjectWrite | null {
  return kind === "nodes" ? null : { kind, id, conditions };
}
