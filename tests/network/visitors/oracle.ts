/**
 * Checks a history against the four promises of `docs/concepts/promises.md`. The oracle is a pure function,
 * and knows only what an operator, a visitor and a backend can observe. Each exception ends at a fixed time
 * after its cause, however long the cluster takes to recover.
 */
import { type Exception, type Excuse, LIMITS, type Limits } from "./exceptions.ts";
import {
  type Context,
  explainNoMachine,
  findDrainCause,
  findInFlightCause,
  findRefusalCause,
  findRetryCauses,
  hasStatus,
} from "./fault-effects.ts";
import type { Access, Change, History, Receipt, Span, Visit } from "./history.ts";
import { Timeline } from "./timeline.ts";

export type PromiseNumber = 1 | 2 | 3 | 4;

export interface Violation {
  readonly promise: PromiseNumber;
  readonly reason: string;
  readonly visit: Visit;
  readonly receipts: readonly Receipt[];
}

/** One request that needed an exception. */
export interface Use extends Excuse {
  readonly visit: Visit;
}

export interface Verdict {
  readonly violations: readonly Violation[];
  readonly uses: readonly Use[];
}

export function checkPromises(history: History, limits: Limits = LIMITS): Verdict {
  const receiptsById = Map.groupBy(history.receipts, ({ visitId }) => visitId);
  const timelines = {
    owners: new Timeline(history.owners, history.faults, limits),
    rules: new Timeline(history.rules, history.faults, limits),
    placements: new Timeline(history.placements, history.faults, limits),
  };
  const violations: Violation[] = [];
  const uses: Use[] = [];
  // The order matters, because each response narrows the timelines for the requests that start after it.
  for (const visit of history.visits.toSorted((one, other) => one.startMs - other.startMs)) {
    const receipts = receiptsById.get(visit.id) ?? [];
    const context = { history, limits, visit, receipts, ...timelines };
    for (const [promise, check] of CHECKS) {
      const finding = check(context);
      if (finding === null) continue;
      if ("reason" in finding) violations.push({ promise, ...finding, visit, receipts });
      else uses.push({ ...finding, visit });
    }
  }
  return { violations, uses };
}

/** Null if the promise was kept without an exception. */
type Finding = null | Excuse | Pick<Violation, "reason">;

interface Case extends Context {
  readonly owners: Timeline<string>;
  readonly rules: Timeline<Access>;
  readonly placements: Timeline<readonly string[]>;
}

/** Promise 1: a request reaches only the app that its hostname belongs to. */
function checkRoute({ visit, receipts, owners }: Case): Finding {
  const changes = owners.candidates(visit.hostname, visit);
  let finding: Finding = null;
  for (const { app } of receipts) {
    const used = changes.find(({ value }) => value === app);
    if (used === undefined) return { reason: "another app has received it" };
    owners.confirm(used, visit);
    finding ??= excuseIfOutdated("earlier route", changes, (value) => value === app);
  }
  return finding;
}

/** Promise 1: a successful response is the one that a backend has sent for this request. */
function checkBodies({ visit, receipts }: Case): Finding {
  if (visit.failure !== null) return null;
  if (receipts.length === 0) return { reason: "it has succeeded, but no backend has received it" };
  const isIntact = receipts.some(
    ({ requestChecksum, responseChecksum }) =>
      requestChecksum === visit.requestChecksum && responseChecksum === visit.responseChecksum,
  );
  return isIntact ? null : { reason: "a body differs from the one that was sent" };
}

/** Promise 2: access rules apply from the first response. */
function checkAccess({ visit, receipts, rules }: Case): Finding {
  const admits = (rule: Access) => rule === null || rule.visitor === visit.visitor;
  let finding: Finding = null;
  for (const { app, privateSinceMs } of receipts) {
    const changes = rules.candidates(app, visit);
    const admitting = changes.filter(({ value }) => admits(value));
    if (admitting.length === 0) return { reason: "the app's rule does not admit this visitor" };
    if (admitting.every(({ value, atMs }) => value === null && atMs < (privateSinceMs ?? -1)))
      return { reason: "a backend was served without the rule that preceded it" };
    rules.confirm(admitting[0]!, visit);
    finding ??= excuseIfOutdated("rule in transit", changes, admits);
  }
  return finding;
}

/** Promise 3: a request is sent once, and at most once more for each fault that has broken its connection. */
function checkRepetition(context: Case): Finding {
  const { visit, receipts } = context;
  if (receipts.length <= 1) return null;
  if (visit.kind === "post" || visit.protocol === "tcp")
    return { reason: "it was repeated although it is not idempotent" };
  const causes = findRetryCauses(context);
  if (receipts.length > 1 + causes.length)
    return { reason: `it was sent ${receipts.length} times after ${causes.length} faults` };
  return { exception: "retry after a failure", cause: causes.at(-1)! };
}

/** Promise 4: only an edge that is stopping, down or starting refuses connections. */
function checkRefusals(context: Case): Finding {
  let finding: Finding = null;
  for (const edge of context.visit.refusedBy) {
    const cause = findRefusalCause(context, edge);
    if (cause === undefined) return { reason: `${edge} has refused the connection` };
    finding = { exception: "refused connection", cause };
  }
  return finding;
}

/** Promise 4: a request fails only if it was in flight on something that failed. */
function checkSuccess(context: Case): Finding {
  const { visit, receipts, owners, placements } = context;
  const { failure, protocol } = visit;
  if (failure === null) return null;
  const apps = owners.candidates(visit.hostname, visit).map(({ value }) => value);
  const isUpstreamError = /^50[234] (ROUTE|UPSTREAM)_/.test(failure);
  if (hasStatus(visit) && !isUpstreamError) return checkDenial(context, apps);

  const drain = findDrainCause(context);
  if (drain !== undefined) return { exception: "outlasted a drain", cause: drain };

  // An edge can only reset a TCP connection, whatever the reason.
  const isUnroutedTcp = protocol === "tcp" && receipts.length === 0;
  const machines = apps.flatMap((app) =>
    placements.unexpired(app, visit).flatMap(({ value }) => value.map((host) => ({ app, host }))),
  );
  // A request that the edge has sent, but no backend has received, was on its way to one of these machines.
  const isLost = isUnroutedTcp || (receipts.length === 0 && failure === "502 UPSTREAM_RESET");
  const cause = findInFlightCause(context, isLost ? machines : receipts);
  if (cause !== undefined) return { exception: "in flight", cause };

  if (!isUpstreamError && !isUnroutedTcp) return { reason: "no fault has broken its connection" };
  const excuses = apps.map((app) => explainNoMachine(context, placements.unexpired(app, visit)));
  return excuses.find(Boolean) ?? { reason: "the edge could have reached a healthy machine" };
}

/** Checks a response with which the edge or a backend has rejected the request. */
function checkDenial({ visit, rules }: Case, apps: readonly string[]): Finding {
  const denies = (rule: Access) =>
    rule !== null && rule.visitor !== visit.visitor && DENIALS[rule.kind].test(visit.failure!);
  for (const app of apps.toReversed()) {
    // A concurrent write can close the app after the edge has enforced the rule, so responses narrow nothing.
    const spreading = rules.unexpired(app, visit).slice(1).at(-1);
    if (visit.failure === "403 ACCESS_RULE_INVALID" && spreading !== undefined)
      return { exception: "backend before its rule", cause: instantOf(spreading) };
    const changes = rules.candidates(app, visit);
    const used = changes.find(({ value }) => denies(value));
    if (used === undefined) continue;
    if (apps.length === 1) rules.confirm(used, visit);
    return excuseIfOutdated("rule in transit", changes, denies);
  }
  return { reason: "neither a rule nor a fault explains this response" };
}

/** Returns the exception unless the current value explains a response. One of the changes must explain it. */
function excuseIfOutdated<Value>(
  exception: Exception,
  changes: readonly Change<Value>[],
  explains: (value: Value) => boolean,
): Excuse | null {
  const missed = changes[changes.findLastIndex(({ value }) => explains(value)) + 1];
  return missed === undefined ? null : { exception, cause: instantOf(missed) };
}

function instantOf({ atMs }: Change<unknown>): Span {
  return { startMs: atMs, endMs: atMs };
}

const CHECKS = [
  [1, checkRoute],
  [1, checkBodies],
  [2, checkAccess],
  [3, checkRepetition],
  [4, checkRefusals],
  [4, checkSuccess],
] as const;
/** The responses with which each kind of rule rejects a visitor. Edges throttle wrong passwords. */
const DENIALS: Record<NonNullable<Access>["kind"], RegExp> = {
  conflict: /^403 ACCESS_RULE_INVALID/,
  password: /^(401 AUTH_|429 AUTH_BUSY)/,
  allow: /^403 IP_DENIED/,
  block: /^451 /,
};
