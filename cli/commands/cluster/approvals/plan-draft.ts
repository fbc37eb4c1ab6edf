/** Holds the inputs of an app's plan, the facts that follow from them, and the results that its steps collect. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { Approval, ApprovalRecord } from "#proxy/control/hosts/grants/approval-documents.ts";
import type { AppRequests } from "#proxy/control/hosts/uplink/app-requests.ts";
import { isSiteMachine } from "#proxy/control/sources/sites/site-machines.ts";
import type { AppState } from "./app-state.ts";
import type { Definition } from "./definition.ts";
import { ValueMerge } from "./value-merge.ts";

export interface PlanOptions {
  readonly host: string;
  readonly pool: string | null;
  /** The names that the host uses outside of the app's definition. Null if it could not list them. */
  readonly reserved: Readonly<Record<"settings" | "hostnames", ReadonlySet<string>>> | null;
  /** The reason why `reserved` is null. */
  readonly gap: AppRequests["gap"];
  /** Another app that sends requests or checks to this one. */
  readonly referrer: string | undefined;
  /** The value of `proxy.app_defaults`. */
  readonly defaults: AppSettings;
  /** Whether unused objects are deleted. A revocation also removes a grant that no approval has added. */
  readonly deletion: "none" | "prune" | "revoke";
  /** Whether the host's values replace the operator's. */
  readonly shouldOverride: boolean;
}

/** Something that the host does not ask for, and that no record attributes to it. */
export type Leftover =
  | { readonly kind: "grant" }
  | { readonly kind: "hostname" | "setting"; readonly name: string }
  /** `kept` has the hostname's other fields. */
  | { readonly kind: "field"; readonly id: string; readonly text: string; readonly kept: object };

export class PlanDraft {
  readonly state: AppState;
  /** Null if the host no longer defines the app. */
  readonly definition: Definition | null;
  readonly options: PlanOptions;
  /** The host's record, which is empty before its first approval. */
  readonly record: ApprovalRecord;
  /** The records of other hosts. */
  readonly others: readonly Approval[];
  /** The names of the app's hostnames. */
  readonly hostnames: readonly string[];
  readonly isGranted: boolean;
  /** True if the app has no record, but looks approved. 0.7 or the operator may have written its objects. */
  readonly isUnrecorded: boolean;
  /** The reason why nothing may be removed, or null. */
  readonly obstacle: string | null;
  /** The reason why no object may be deleted, because another host serves the app without a record, or null. */
  readonly otherUse: string | null;
  /** Whether the values that the host no longer asks for are unset. Those of a removed app stay until it is deleted. */
  readonly unsetsValues: boolean;
  readonly values: ValueMerge;
  readonly kept = new Map<string, string[]>();
  readonly leftovers: Leftover[] = [];

  constructor(state: AppState, definition: Definition | null, options: PlanOptions) {
    const { host, pool, deletion, shouldOverride } = options;
    const own = state.approvals.find((one) => one.host === host) ?? null;
    this.state = state;
    this.definition = definition;
    this.options = options;
    this.others = state.approvals.filter((one) => one !== own);
    this.hostnames = [...state.hostnames].flatMap(([id, one]) =>
      one.id === id && one.app === state.app ? id : [],
    );
    this.isGranted = state.grants.some(
      ({ kind, name }) => name === (kind === "host" ? host : pool),
    );
    // Every approval has left a grant, and the hostnames that were requested.
    const hasTraces =
      this.hostnames.length > 0 || (state.stored !== null && !definition?.hostnames.size);
    this.isUnrecorded = state.approvals.length === 0 && this.isGranted && hasTraces;
    const hasGaps = this.isUnrecorded || this.others.some((one) => one.has_gaps);
    this.record = own ?? { ...EMPTY_RECORD, has_gaps: hasGaps };
    this.obstacle = this.#findObstacle();
    this.otherUse = this.#findOtherUse();
    this.unsetsValues = this.obstacle === null && (definition !== null || deletion !== "none");
    this.values = new ValueMerge(own, this.others, shouldOverride);
  }

  /** Notes that a value or an object stays, although the host does not ask for it. */
  keep(name: string, reason: string): void {
    this.kept.getOrInsert(reason, []).push(name);
  }

  /** Like `keep`, for something that is not in the record. */
  keepUnrecorded(leftover: Leftover): void {
    if (this.definition !== null || this.obstacle === null) this.leftovers.push(leftover);
  }

  #findObstacle(): string | null {
    const { host, reserved, gap, referrer, deletion } = this.options;
    if (reserved === null) return describeGap(host, gap);
    if (this.definition !== null || deletion === "revoke") return null;
    // The record of another host keeps the app anyway.
    if (referrer !== undefined && this.others.length === 0)
      return `the app ${referrer} sends requests to this one`;
    // The backends of a site can be waiting for this approval. Other machines come from the host's API.
    const hasMachines = this.state.machines.some(
      ({ id, node }) => node === host && !isSiteMachine({ kind: "machines", id }),
    );
    return hasMachines ? `${host} still has machines of the app` : null;
  }

  #findOtherUse(): string | null {
    const { host, pool } = this.options;
    const { machines, grants } = this.state;
    const recorded = new Set([host, ...this.others.map((one) => one.host)]);
    const user = [...machines.map(({ node }) => ({ kind: "host", name: node })), ...grants].find(
      ({ kind, name }) => (kind === "host" ? !recorded.has(name) : name !== pool),
    );
    return user === undefined ? null : `the ${user.kind} ${user.name} can serve the app too`;
  }
}

/** Explains why a host may still use something that its requests lack. */
export function describeGap(host: string, gap: AppRequests["gap"]): string {
  if (gap === "source")
    return `a source on ${host} is missing or has a problem; run patina status there`;
  if (gap === "size")
    return `${host} has more apps or hostnames than one run covers; select one with --app`;
  return `${host} or its member runs 0.7, which cannot list everything that the host uses`;
}

export const EMPTY_RECORD: ApprovalRecord = {
  has_added_app: false,
  has_added_grant: false,
  has_gaps: false,
  hostnames: [],
  values: [],
};
