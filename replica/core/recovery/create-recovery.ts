/** Creates the state machines that decide whether a replica's database is complete, or an old copy. */
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { Collection } from "../collection/collection.ts";
import type { ReplicaCoreOptions } from "../replica-options.ts";
import type { RingTable } from "../ring-table.ts";
import type { Swim } from "../swim/swim.ts";
import { Completeness } from "./completeness.ts";
import { OwnHistory, type ForkUnknown, type OwnHistoryOutput } from "./own-history.ts";

/** The parts of the replica's state machine. Some are created later, and are read only when needed. */
interface Parts {
  readonly bookkeeping: Bookkeeping;
  readonly collection: Collection | undefined;
  readonly completeness: Completeness;
  readonly rings: RingTable;
  readonly swim: Swim;
}

export function createCompleteness(
  { self, stored }: ReplicaCoreOptions,
  core: Parts,
): Completeness {
  const hasReachedBootstrap = (): boolean =>
    core.collection?.bootstrap.areReached((address) => core.rings.ring(address) !== null) ?? true;
  const { bookkeeping } = core;
  return new Completeness({ actorId: self.id, bookkeeping, stored, hasReachedBootstrap });
}

export function createHistory(
  { self, sharedHead, collection }: ReplicaCoreOptions,
  core: Parts,
  push: (output: OwnHistoryOutput | ForkUnknown) => void,
): OwnHistory | undefined {
  if (sharedHead === undefined) return undefined;
  const emit = (output: OwnHistoryOutput | ForkUnknown): void => {
    if (output.kind !== "shareOwnVersions") {
      const address = core.swim.memberById(output.peer)?.actor.addr ?? "";
      core.completeness.foundOldCopy(address, output.ownHead);
    }
    push(output);
  };
  const { bookkeeping } = core;
  const comparesTimes = collection !== undefined;
  return new OwnHistory({ actorId: self.id, sharedHead, bookkeeping, comparesTimes, emit });
}
