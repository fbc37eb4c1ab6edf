/**
 * A set of changeset identities: the actor, the version and the range of seqs. A small transaction is
 * stored as a number, which is much cheaper to build, look up and retain than a string key.
 */
import type { ActorId, Changeset } from "../../types.ts";
import type { ChangeId } from "../wire/types.ts";

/** Returns a key that uniquely identifies a broadcast changeset. */
export function changeKey(changeset: Changeset | ChangeId): string {
  if (changeset.kind === "empty") {
    const { start, end } = changeset.versions;
    return `${changeset.actorId} ${start}-${end}`;
  }
  const { start, end } = changeset.seqs;
  return `${changeset.actorId} ${changeset.version} ${start}-${end}`;
}

export class ChangeIdSet {
  readonly #keysByActor = new Map<ActorId, Set<number | string>>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  has(id: Changeset | ChangeId): boolean {
    return this.#keysByActor.get(id.actorId)?.has(keyOf(id)) === true;
  }

  /** Returns false if the identity was already present. */
  add(id: Changeset | ChangeId): boolean {
    const keys = this.#keysByActor.getOrInsertComputed(id.actorId, () => new Set());
    const { size } = keys;
    if (keys.add(keyOf(id)).size === size) return false;
    this.#size += 1;
    return true;
  }

  delete(id: Changeset | ChangeId): void {
    const keys = this.#keysByActor.get(id.actorId);
    if (keys?.delete(keyOf(id)) !== true) return;
    this.#size -= 1;
    if (keys.size === 0) this.#keysByActor.delete(id.actorId);
  }
}

function keyOf(id: Changeset | ChangeId): number | string {
  if (id.kind === "empty") return `${id.versions.start}-${id.versions.end}`;
  const { start, end } = id.seqs;
  const key = id.version * SMALL_SEQS + end;
  const isExact = start === 0 && end < SMALL_SEQS && Number.isSafeInteger(key);
  return isExact ? key : `${id.version} ${start}-${end}`;
}

/** Number of changes in a small transaction, which covers a machine with several services and checks. */
const SMALL_SEQS = 64;
