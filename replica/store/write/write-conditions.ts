/** Conditions that the store checks in the same transaction as a write to an object. */
import { BLOCK_LIST_ROWS, type BlockListChange } from "#model/rows/block-list.ts";
import type { PatinaError } from "#base/errors.ts";
import type { AccessMode } from "../access/version-plans.ts";
import { storeError } from "../errors.ts";

export interface WriteConditions {
  /**
   * Allows the write if this node owns the object. The writer names the node, so that it cannot
   * take the object from a third one that has acquired it in the meantime.
   */
  readonly takeOverFrom?: string;
  /** True if that node has offered the object in its record of a site, so the owner rule need not protect it. */
  readonly isReleased?: boolean;
  /** Marks a request with an admin token, as opposed to a write of a source or a customer. */
  readonly isByAdmin?: boolean;
  /** Absent for an admin's write of a complete app, which may weaken anything. */
  readonly access?: AccessCondition | undefined;
  /**
   * Marks the deletion of an app as explicit, so that it leaves a record with this ID. With `needsRow` set to
   * false, the app is deleted even if it has no row.
   */
  readonly deletion?: { readonly id: string; readonly needsRow: boolean };
  /** Values that the object's fields must have if the object exists. */
  readonly expected?: Readonly<Record<string, string | number | null>>;
  /**
   * Marks a write on behalf of a customer, which `customer-writes.ts` restricts. After a new hostname or
   * machine, the app may have at most `countMax` objects of that kind. With `hasDefaultPrefix`, a new
   * machine's ID must not start with the default prefix of an app that has a longer name.
   */
  readonly ofCustomer?: { readonly countMax: number | null; readonly hasDefaultPrefix?: boolean };
  /** Makes the store roll back a put or a deletion after it has run, so that only its error remains. */
  readonly dryRun?: DryRun;
}

export interface DryRun {
  /** The net number of rows that the earlier writes of the same run would add to the object's app. */
  readonly earlier: Readonly<Record<(typeof COUNTED_PARTS)[number], number>>;
}

/** The parts of an app that a quota counts. */
export const COUNTED_PARTS = ["hostnames", "machines", "services", "checks"] as const;

/** Limits what a write does to an app's access settings. */
export interface AccessCondition {
  readonly mode: AccessMode;
  /** The `AccessHistory.fingerprint` that the writer has checked. The write fails if it has changed. */
  readonly fingerprint?: string;
  /** The rules whose guards the write removes although no known version has them. Defaults to all. */
  readonly names?: readonly string[];
}

/** The `condition` in the details of a `STORE_OBJECT` error, if `ofCustomer` was not met. */
export type CustomerCondition = "count" | "hostname" | "prefix" | "deleted" | "cordon";

/** A change other than to an object's document. */
export type ObjectAction =
  | { readonly kind: "blockList"; readonly change: BlockListChange }
  /**
   * With `changedApps`, it checks those apps and only a few other rows, and the result has `existed` if the next
   * sweep should follow soon. Otherwise it checks a full page, and `existed` means that there are any rows.
   */
  | { readonly kind: "sweepGuards"; readonly changedApps?: readonly string[] }
  /** Repeat it while the result has `existed`, which means that more machines may remain. */
  | { readonly kind: "drainHost"; readonly isDrained: boolean }
  | { readonly kind: "cordon"; readonly id: string; readonly isCordoned: boolean }
  | { readonly kind: "takeOver"; readonly objectKind: "apps" | "hostnames"; readonly id: string };

/** Throws `STORE_CHANGED` unless a stored object has the expected values. */
export function assertExpected(stored: object | null, expected: WriteConditions["expected"]): void {
  if (stored === null) return;
  const fields = stored as Readonly<Record<string, unknown>>;
  if (Object.entries(expected ?? {}).every(([name, value]) => fields[name] === value)) return;
  throw storeError("STORE_CHANGED", "another request changed the object; read it and try again");
}

/** Throws `STORE_OWNER` if another app holds a port. Unlike a hostname, a port must be released first. */
export function assertPortIsFree(
  stored: { readonly appId: string } | null,
  { id: port, appId: loser }: { readonly id: string; readonly appId: string },
): void {
  if (stored === null || stored.appId === loser) return;
  const message =
    `the app ${loser} cannot claim port ${port}, because the app ${stored.appId} has it; choose` +
    ` another port, or release it with "patina hostnames rm ${port}"`;
  throw storeError("STORE_OWNER", message, { details: { port, winner: stored.appId, loser } });
}

/** Creates the error for a write to another node's object, with the ways to proceed. */
export function notOwnerError(details: {
  readonly kind: string;
  readonly id: string;
  readonly ownerId: unknown;
  readonly nodeId: string;
}): PatinaError {
  const { kind, id, ownerId, nodeId } = details;
  const owner = String(ownerId) || "(not known yet)";
  const name = BLOCK_LIST_ROWS.includes(id) ? "the block list" : `${kind} ${id}`;
  const message =
    `${name} is owned by node ${owner}, not by ${nodeId}; send the request to the owner,` +
    ` or ${takeOverHint(kind, id)}`;
  return storeError("STORE_OWNER", message, { details });
}

function takeOverHint(kind: string, id: string): string {
  if (BLOCK_LIST_ROWS.includes(id)) return "add --take-over (?take_over=true) to own it here";
  if (kind === "nodes") return "delete the node with ?take_over=true if its host is gone";
  if (kind === "machines") {
    return (
      `delete the machine from here with "patina machines rm ${id} --take-over"` +
      " (DELETE with ?take_over=true)"
    );
  }
  return (
    `make this host the owner with "patina ${kind} take-over ${id}"` +
    ` (POST /v1/${kind}/${id}/take-over)`
  );
}
