/** Compares one value in three versions: as approvals have written it, as the host wants it, and as it is. */
import { isDeepStrictEqual } from "node:util";
import type { ApprovalRecord } from "#proxy/control/hosts/grants/approval-documents.ts";
import { digestOfValue } from "#proxy/control/hosts/uplink/app-comparison.ts";

/** A setting, or a field of a hostname. Undefined means unset. */
export interface Change {
  readonly name: string;
  readonly before: unknown;
  readonly after: unknown;
}

/** A change that needs `--override`. */
export interface Conflict extends Change {
  /** The operator's rules that the change would weaken, if the value itself is not the operator's. */
  readonly weakened: readonly string[];
}

interface Versions<Value = unknown> {
  readonly current: Value;
  readonly wanted: Value;
  /** The digests of the values that this host's approvals have written. An interrupted approval leaves two. */
  readonly own: readonly string[];
  /** Whether the record of another host has the current value. */
  readonly isShared: boolean;
  /** Whether the current value is treated as the host's, although no record has it. */
  readonly isAssumed: boolean;
  /** Whether the host may replace the current value without gaining control of it. */
  readonly isReplaceable?: boolean;
  /** The operator's rules that the wanted value would weaken. */
  readonly weakened?: readonly string[];
  /** Whether the host is certain to have removed the value, or requires that it is unset. */
  readonly removal: "uncertain" | "certain" | "required";
}

type Outcome =
  /** The value is the operator's or is unset, and the host does not object. */
  | "unrelated"
  /** The host's own approval has written the value that it wants. */
  | "approved"
  /** Another approval has written the value that the host wants. */
  | "adopted"
  /** The host no longer wants the value, but another host does. */
  | "released"
  /** The host may no longer want the value, which stays until that is certain. */
  | "held"
  /** The value is replaced or unset. */
  | "changed"
  /** The value is replaced with one that is at least as strict, and that stays the operator's. */
  | "tightened"
  /** The host may change the value, but that would weaken a rule of the operator. */
  | "weakening"
  /** The operator has set or unset the value, and the host wants another. */
  | "conflict";

function compareVersions(versions: Versions): Outcome {
  const { current, wanted, own, isShared, isAssumed, removal } = versions;
  const isOwn = own.includes(digestOfValue(current));
  if (isDeepStrictEqual(current, wanted)) {
    if (wanted === undefined) return "unrelated";
    // A host must not gain control of the operator's value by asking for the same one.
    return isOwn ? "approved" : isShared || isAssumed ? "adopted" : "unrelated";
  }
  if (wanted === undefined) {
    if (own.length === 0 && removal !== "required") return "unrelated";
    if (removal === "uncertain") return "held";
    if (isShared) return own.length > 0 ? "released" : "unrelated";
  }
  const isUnused = current === undefined && own.length === 0;
  if (isOwn || isShared || isAssumed || isUnused)
    return versions.weakened?.length ? "weakening" : "changed";
  return versions.isReplaceable === true ? "tightened" : "conflict";
}

/** Merges the values of one app, and collects the results for its plan. */
export class ValueMerge {
  /** The values of the next record. */
  readonly recorded: ApprovalRecord["values"][number][] = [];
  /** The old and new value of each change, which are both recorded until the approval has finished. */
  readonly interim: ApprovalRecord["values"][number][] = [];
  readonly conflicts: Conflict[] = [];
  readonly adopted: string[] = [];
  readonly released: string[] = [];
  readonly #own: Map<string, ApprovalRecord["values"]>;
  readonly #shared: Map<string, ApprovalRecord["values"]>;
  readonly #shouldOverride: boolean;

  constructor(
    own: ApprovalRecord | null,
    others: readonly ApprovalRecord[],
    shouldOverride: boolean,
  ) {
    this.#own = Map.groupBy(own?.values ?? [], ({ name }) => name);
    this.#shared = Map.groupBy(
      others.flatMap(({ values }) => values),
      ({ name }) => name,
    );
    this.#shouldOverride = shouldOverride;
  }

  /** Returns whether an approval of any host has written a value. */
  isApproved(name: string, value: unknown): boolean {
    return hasValue(this.#own.get(name), value) || hasValue(this.#shared.get(name), value);
  }

  /** Returns the value that the cluster must have. */
  merge<Value>(name: string, versions: Omit<Versions<Value>, "own" | "isShared">): Value {
    const { current, wanted } = versions;
    const own = this.#own.get(name) ?? [];
    const isShared = hasValue(this.#shared.get(name), current);
    let outcome = compareVersions({ ...versions, own: own.map(({ digest }) => digest), isShared });
    if (outcome === "tightened") return wanted;
    if (outcome === "conflict" || outcome === "weakening") {
      const weakened = outcome === "weakening" ? (versions.weakened ?? []) : [];
      this.conflicts.push({ name, before: current, after: wanted, weakened });
      outcome = this.#shouldOverride ? "changed" : "held";
    }
    if (outcome === "adopted" || outcome === "released") this[outcome].push(name);
    if (outcome === "held") this.recorded.push(...own);
    else if (outcome !== "unrelated" && wanted !== undefined)
      this.recorded.push({ name, digest: digestOfValue(wanted) });
    if (outcome !== "changed") return current;
    for (const value of [current, wanted])
      this.interim.push({ name, digest: digestOfValue(value) });
    return wanted;
  }
}

export function hasValue(values: ApprovalRecord["values"] = [], value: unknown): boolean {
  const wanted = digestOfValue(value);
  return values.some(({ digest }) => digest === wanted);
}
