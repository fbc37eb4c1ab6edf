/** Plans the writes and deletions of an app's hostnames. */
import { failure, type Result, success } from "#base/result.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { ApprovalRecord } from "#proxy/control/hosts/grants/approval-documents.ts";
import type { WantedHostname } from "#proxy/control/hosts/uplink/app-comparison.ts";
import { compareProtection } from "#proxy/filters/protection-changes.ts";
import type { StoredHostname } from "./app-state.ts";
import { checkHostname } from "./definition.ts";
import { isConsent, selectOperatorRules } from "./operator-rules.ts";
import type { PlanDraft } from "./plan-draft.ts";

export interface HostnameWrite {
  readonly id: string;
  readonly body: Omit<StoredHostname, "id">;
  /** The hostname or wildcard that serves the name now, or null. */
  readonly current: StoredHostname | null;
}

/** A name that the host wants, and that another app serves. */
export interface Move {
  readonly id: string;
  readonly from: StoredHostname;
  /** The other app's rules that this app lacks or has in a weaker form. */
  readonly weakened: readonly string[];
  /** The operator's rules among them. They keep the name where it is, unless they are overridden. */
  readonly operatorRules: readonly string[];
  readonly isBlocked: boolean;
}

export interface HostnamePlan {
  readonly moves: Move[];
  readonly written: HostnameWrite[];
  readonly deleted: string[];
  /** The hostnames of other hosts' approvals that enter or leave this host's record. */
  readonly adopted: string[];
  readonly released: string[];
  readonly recorded: ApprovalRecord["hostnames"][number][];
}

/** Plans the app's hostnames that the definition lacks. */
export function planOtherHostnames(draft: PlanDraft): HostnamePlan {
  const plan: HostnamePlan = {
    moves: [],
    written: [],
    deleted: [],
    adopted: [],
    released: [],
    recorded: [],
  };
  for (const id of draft.hostnames)
    if (!draft.definition?.hostnames.has(id)) planOther(draft, plan, id);
  return plan;
}

/** Adds the requested hostnames for an app with the `next` settings, or returns why one cannot be written. */
export function planWantedHostnames(
  draft: PlanDraft,
  plan: HostnamePlan,
  next: AppSettings,
): Result<HostnamePlan, string> {
  const { state, definition, options } = draft;
  const lossByApp = new Map<string, Pick<Move, "weakened" | "operatorRules">>();
  for (const other of state.otherApps.values()) {
    const context = { defaults: options.defaults, appId: other.app };
    const all = compareProtection(other.stored?.settings, next, context).weakened;
    const weakened = all.filter((name) => !isConsent(name));
    lossByApp.set(other.app, {
      weakened,
      operatorRules: selectOperatorRules(other, next, weakened),
    });
  }
  for (const wanted of definition?.hostnames.values() ?? []) {
    const from = state.hostnames.get(wanted.id);
    const loss = from && lossByApp.get(from.app);
    const isBlocked =
      loss !== undefined && loss.operatorRules.length > 0 && !options.shouldOverride;
    if (from && loss) plan.moves.push({ id: wanted.id, from, ...loss, isBlocked });
    if (!isBlocked) planWanted(draft, plan, wanted);
  }
  for (const { id, body, current } of plan.written) {
    if (current !== null && current.app !== state.app && isPortClaim(id))
      return failure(`the app ${current.app} has the port ${id}; remove it there first`);
    const checked = checkHostname(id, body);
    if (!checked.ok) return checked;
  }
  return success(plan);
}

function planWanted(draft: PlanDraft, plan: HostnamePlan, wanted: WantedHostname): void {
  const { id } = wanted;
  const current = ownHostname(draft, id);
  const isOwn = hasAdded(draft.record, id);
  const isShared = draft.others.some((one) => hasAdded(one, id));
  if (current !== null && isShared && !isOwn) plan.adopted.push(id);
  // Labels always name a service, and edges choose `web` for a hostname that names none.
  const isImplied = current !== null && !current.service && wanted.service === "web" && !wanted.tcp;
  mergeFields(draft, plan, isImplied ? { ...wanted, service: undefined } : wanted, {
    isAdded: current === null || isOwn || isShared,
    unsetsValues: true,
  });
}

/** Plans a hostname that the app has, and that the definition lacks. */
function planOther(draft: PlanDraft, plan: HostnamePlan, id: string): void {
  const { record, others, options, unsetsValues } = draft;
  const isAdded = hasAdded(record, id);
  const retain = () => mergeFields(draft, plan, { id }, { isAdded, unsetsValues: false });
  if (options.reserved?.hostnames.has(id) === true) return retain();
  if (!isAdded && record.has_gaps) {
    draft.keepUnrecorded({ kind: "hostname", name: id });
    return retain();
  }
  const isReleased = isAdded && unsetsValues && others.some((one) => hasAdded(one, id));
  if (isReleased) plan.released.push(id);
  // The hostname of the operator or of another host loses only the fields that this host has set.
  if (!isAdded || isReleased)
    return mergeFields(draft, plan, { id }, { isAdded: false, unsetsValues });
  const obstacle = draft.obstacle ?? draft.otherUse ?? findOperatorChange(draft, id);
  if (obstacle !== null) draft.keep(id, obstacle);
  if (obstacle === null && options.deletion !== "none") plan.deleted.push(id);
  else retain();
}

function findOperatorChange(draft: PlanDraft, id: string): string | null {
  const current = ownHostname(draft, id);
  const isChanged = FIELDS.some(
    (field) => current?.[field] && !draft.values.isApproved(fieldName(id, field), current[field]),
  );
  return isChanged && !draft.options.shouldOverride ? "changed by the operator" : null;
}

function mergeFields(
  draft: PlanDraft,
  plan: HostnamePlan,
  wanted: WantedHostname,
  { isAdded, unsetsValues }: { readonly isAdded: boolean; readonly unsetsValues: boolean },
): void {
  const { id } = wanted;
  const { state, values, record, isUnrecorded } = draft;
  const current = ownHostname(draft, id);
  const fields: Partial<Record<Field, string | undefined>> = {};
  const recordedBefore = values.recorded.length;
  for (const field of FIELDS) {
    const name = fieldName(id, field);
    const value = current?.[field] ?? undefined;
    fields[field] = values.merge(name, {
      current: value,
      wanted: wanted[field],
      // Without a record, the host gains control only of a value that it shares, and that enables no TLS.
      isAssumed:
        current === null ||
        (isUnrecorded && value === wanted[field] && (field !== "tls" || value === "off")),
      removal: unsetsValues ? "certain" : "uncertain",
    });
  }
  const leftOver = FIELDS.filter(
    (field) =>
      fields[field] !== undefined &&
      wanted[field] === undefined &&
      !values.isApproved(fieldName(id, field), fields[field]),
  );
  if (unsetsValues && record.has_gaps && leftOver.length > 0) {
    const text = leftOver.map((field) => `${field}=${fields[field]}`).join(" ");
    const kept = Object.entries(fields).filter(
      ([field, value]) => value && !leftOver.includes(field as Field),
    );
    draft.keepUnrecorded({ kind: "field", id, text, kept: Object.fromEntries(kept) });
  }
  if (isAdded || values.recorded.length > recordedBefore)
    plan.recorded.push({ id, is_added: isAdded });
  if (current !== null && FIELDS.every((field) => fields[field] === (current[field] ?? undefined)))
    return;
  const body = { app: state.app, ...fields };
  plan.written.push({ id, body, current: state.hostnames.get(id) ?? null });
}

function ownHostname({ state }: PlanDraft, id: string): StoredHostname | null {
  const current = state.hostnames.get(id);
  return current?.id === id && current.app === state.app ? current : null;
}

function hasAdded({ hostnames }: ApprovalRecord, id: string): boolean {
  return hostnames.some((one) => one.id === id && one.is_added);
}

/** Returns the name of a hostname's field in a record. No setting's path starts with these words. */
function fieldName(id: string, field: Field): string {
  return `${field} of ${id}`;
}

type Field = (typeof FIELDS)[number];

const FIELDS = ["service", "tcp", "tls"] as const;
