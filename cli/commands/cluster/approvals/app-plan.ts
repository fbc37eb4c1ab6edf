/**
 * Plans the approval of one app. It compares the record of earlier approvals, the host's definition and the
 * cluster's objects, and does no I/O.
 */
import { isDeepStrictEqual } from "node:util";
import { type Result, success } from "#base/result.ts";
import type { ApprovalRecord } from "#proxy/control/hosts/grants/approval-documents.ts";
import type { AppState } from "./app-state.ts";
import type { Definition } from "./definition.ts";
import {
  type HostnamePlan,
  type HostnameWrite,
  type Move,
  planOtherHostnames,
  planWantedHostnames,
} from "./hostname-plan.ts";
import { EMPTY_RECORD, type Leftover, PlanDraft, type PlanOptions } from "./plan-draft.ts";
import { planSettings, type SettingsPlan } from "./settings-plan.ts";
import type { Conflict } from "./value-merge.ts";

export interface AppPlan extends SettingsPlan {
  readonly app: string;
  /** False if the host no longer defines the app. */
  readonly isDefined: boolean;
  /** Whether the host has a record for the app. */
  readonly isRecorded: boolean;
  /** Whether the app already has a row, a hostname, or another host's machine or grant. */
  readonly exists: boolean;
  /** The host that has published the app's row. */
  readonly owner: string | undefined;
  readonly hostnames: readonly HostnameWrite[];
  readonly moves: readonly Move[];
  readonly needsGrant: boolean;
  readonly deleted: { hostnames: readonly string[]; grant: boolean; app: boolean };
  /** The operator's values that the host wants to replace. They stay, unless they are overridden. */
  readonly conflicts: readonly Conflict[];
  /** The values and hostnames that only enter or leave the host's record. */
  readonly adopted: readonly string[];
  readonly released: readonly string[];
  /** The values and objects that stay although the host does not ask for them, by reason. */
  readonly kept: ReadonlyMap<string, readonly string[]>;
  readonly leftovers: readonly Leftover[];
  /** Whether 0.7 may have approved values that no record has. */
  readonly hasGaps: boolean;
  /** False if nothing must be written, not even the record. */
  readonly hasWrites: boolean;
  /** The record during the writes. It covers the old and the new values, so an interrupted approval can be repeated. */
  readonly interimRecord: ApprovalRecord;
  /** The record after the writes, or null if it is deleted. */
  readonly record: ApprovalRecord | null;
}

/** Returns the plan, or the reason why there is none. `definition` is null if the host has removed the app. */
export function planApp(
  state: AppState,
  definition: Definition | null,
  options: PlanOptions,
): Result<AppPlan, string> {
  const { app, stored, grants, machines } = state;
  const draft = new PlanDraft(state, definition, options);
  const others = planOtherHostnames(draft);
  const grant = planGrant(draft);
  const obstacle = draft.obstacle ?? findRemainingUse(draft, others, grant.isDeleted);
  const isServed =
    draft.hostnames.length > others.deleted.length ||
    machines.some(({ node }) => node !== options.host);
  const settings = planSettings(draft, obstacle, isServed);
  if (!settings.ok) return settings;
  const hostnames = planWantedHostnames(draft, others, settings.value.body.settings);
  if (!hostnames.ok) return hostnames;
  const row = planRow(draft, settings.value, obstacle);
  const { moves, written, deleted, adopted, released, recorded } = hostnames.value;
  const { values, isGranted } = draft;
  const plan = {
    app,
    isDefined: definition !== null,
    isRecorded: state.approvals.length > draft.others.length,
    exists:
      stored !== null ||
      draft.hostnames.length > 0 ||
      (!isGranted && grants.length + machines.length > 0),
    owner: stored?.node,
    ...settings.value,
    ...(row.isDeleted && { changes: [], weakened: [] }),
    hostnames: written,
    moves,
    needsGrant: definition !== null && !isGranted,
    deleted: { hostnames: deleted, grant: grant.isDeleted, app: row.isDeleted },
    conflicts: values.conflicts,
    adopted: [...adopted, ...values.adopted],
    released: [...released, ...values.released],
    kept: draft.kept,
    leftovers: draft.leftovers,
    hasGaps: draft.record.has_gaps,
    ...planRecords(draft, {
      has_added_app: row.isAdded,
      has_added_grant: grant.isAdded,
      has_gaps: draft.record.has_gaps,
      hostnames: recorded,
      values: values.recorded,
    }),
  };
  return success({ ...plan, hasWrites: hasWrites(plan, draft) });
}

/** The state of a grant or an app's row after the plan. */
interface Ownership {
  /** Whether the record lists it as added by an approval. */
  readonly isAdded: boolean;
  readonly isDeleted: boolean;
}

function planGrant(draft: PlanDraft): Ownership {
  const { host, deletion } = draft.options;
  const isListed = draft.state.grants.some(({ kind, name }) => kind === "host" && name === host);
  const isAdded = isListed && draft.record.has_added_grant;
  if (draft.definition !== null) return { isAdded: isAdded || !draft.isGranted, isDeleted: false };
  if (deletion === "revoke") return { isAdded: false, isDeleted: isListed };
  if (isListed && !isAdded) draft.keepUnrecorded({ kind: "grant" });
  if (isAdded && draft.obstacle !== null) draft.keep("the grant", draft.obstacle);
  const isDeleted = isAdded && draft.unsetsValues;
  return { isAdded: isAdded && !isDeleted, isDeleted };
}

/** Returns why a removed app must keep its settings, which may protect whatever still serves it, or null. */
function findRemainingUse(
  draft: PlanDraft,
  plan: HostnamePlan,
  losesGrant: boolean,
): string | null {
  const { state, options } = draft;
  if (draft.definition !== null) return null;
  if (draft.otherUse !== null) return draft.otherUse;
  // The records of other hosts keep the settings that those hosts need.
  if (draft.others.length > 0) return null;
  const staysGranted = !losesGrant || state.grants.some(({ name }) => name === options.pool);
  if (staysGranted && state.machines.length > 0)
    return `${options.host} still has machines of the app`;
  return draft.hostnames.length > plan.deleted.length ? "the app still has a hostname" : null;
}

function planRow(draft: PlanDraft, plan: SettingsPlan, obstacle: string | null): Ownership {
  const { state, definition, record, others } = draft;
  const isAdded =
    state.stored === null
      ? plan.changes.length > 0
      : [record, ...others].some((one) => one.has_added_app);
  if (definition !== null || obstacle !== null || !draft.unsetsValues)
    return { isAdded, isDeleted: false };
  // One record must still list the row, so that it can be deleted after the last host has left.
  const isNeeded = draft.values.recorded.length > 0 || !others.some((one) => one.has_added_app);
  if (!isAdded || others.length > 0) return { isAdded: isAdded && isNeeded, isDeleted: false };
  const { name, default_service: service, settings } = plan.body;
  const isEmpty = !name && service === null && Object.keys(settings).length === 0;
  if (!isEmpty) draft.keep("the app", "changed by the operator");
  return { isAdded: !isEmpty, isDeleted: isEmpty };
}

function planRecords(
  { definition, record: before, values }: PlanDraft,
  record: ApprovalRecord,
): Pick<AppPlan, "record" | "interimRecord"> {
  const interimRecord = {
    has_added_app: record.has_added_app || before.has_added_app,
    has_added_grant: record.has_added_grant || before.has_added_grant,
    has_gaps: record.has_gaps,
    hostnames: withoutDuplicates([...before.hostnames, ...record.hostnames]),
    values: withoutDuplicates([...before.values, ...values.interim, ...record.values]),
  };
  const isEmpty = isDeepStrictEqual({ ...record, has_gaps: false }, EMPTY_RECORD);
  return { interimRecord, record: definition === null && isEmpty ? null : record };
}

function hasWrites(plan: Omit<AppPlan, "hasWrites">, draft: PlanDraft): boolean {
  const { changes, hostnames, needsGrant, deleted, adopted, released, record } = plan;
  if ([changes, hostnames, deleted.hostnames, released].some((all) => all.length > 0)) return true;
  if (needsGrant || deleted.grant || deleted.app) return true;
  if (record === null) return plan.isRecorded && draft.unsetsValues;
  // An upgrade from 0.7 is no reason for a confirmation, so those values are adopted with the next change.
  return adopted.length > 0 && !draft.isUnrecorded;
}

function withoutDuplicates<Item>(items: readonly Item[]): Item[] {
  return [...new Map(items.map((one) => [JSON.stringify(one), one])).values()];
}
