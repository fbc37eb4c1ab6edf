/**
 * Checks a history against the four promises of `docs/concepts/promises.md`. The oracle is a pure function,
 * and knows only what an operator, a visitor and a backend can observe.
 */
import {
  type Fault,
  type History,
  overlaps,
  type Receipt,
  type Span,
  valuesDuring,
  type Visit,
} from "./history.ts";

export type PromiseNumber = 1 | 2 | 3 | 4;

/** Each exception that the oracle allows, with the sentence of the manual that states it. */
export const EXCEPTIONS = {
  "earlier route": "Until a recent change reaches an edge, its earlier routes apply.",
  "rule in transit": "applies on each edge when it arrives there.",
  "backend before its rule": "An edge that has such a backend but lacks the rule",
  "retry after a failure": "An app can receive an idempotent request or an auth check twice",
  "in flight": "A request fails only if it was in flight on something that failed",
  "no healthy machine": "This holds while a healthy edge can reach a healthy machine.",
  "isolated edge": "An isolated edge keeps its old routes, and may reach none of their machines.",
  "restarted edge": "That also goes for a restarted, restored or",
  "limit or overload": "Configured limits and timeouts reject requests",
  "outlasted a drain": "A connection that outlasts a",
} as const;
export type Exception = keyof typeof EXCEPTIONS;

export interface Violation {
  readonly promise: PromiseNumber;
  readonly visit: Visit;
  readonly receipts: readonly Receipt[];
}

export interface Verdict {
  readonly violations: readonly Violation[];
  /** There is one entry for each use of an exception. */
  readonly exceptions: readonly Exception[];
}

export function checkPromises(history: History): Verdict {
  const receiptsById = Map.groupBy(history.receipts, ({ visitId }) => visitId);
  const violations: Violation[] = [];
  const exceptions: Exception[] = [];
  for (const visit of history.visits) {
    const receipts = receiptsById.get(visit.id) ?? [];
    const context = contextOf(visit, receipts, history);
    for (const [promise, check] of CHECKS) {
      const finding = check(context);
      if (finding === "violated") violations.push({ promise, visit, receipts });
      else if (finding !== "kept") exceptions.push(finding);
    }
  }
  return { violations, exceptions };
}

type Finding = "kept" | "violated" | Exception;

interface Context {
  readonly history: History;
  readonly visit: Visit;
  readonly receipts: readonly Receipt[];
  /** The faults from which the cluster had not recovered. */
  readonly faults: readonly Fault[];
  /** Whether the edge may have been serving from the routes that it saved before a restart. */
  readonly isEdgeRestarted: boolean;
  /** The period from which the edge's routes may date. */
  readonly routesSpan: Span;
  /** The apps to which the hostname belonged in that period, oldest first. */
  readonly apps: readonly string[];
}

function contextOf(visit: Visit, receipts: readonly Receipt[], history: History): Context {
  const faults = history.faults.filter((fault) => overlaps(fault, visit));
  // A wiped edge has no earlier routes, so it gets no such allowance.
  const restart = faults.find(
    ({ kind, host }) => host === visit.edge && (kind === "stop" || kind === "kill"),
  );
  const savedMs = (restart?.startMs ?? Infinity) - SAVED_ROUTES_AGE_MS;
  const routesSpan = { startMs: Math.min(visit.startMs, savedMs), endMs: visit.endMs };
  const apps = valuesDuring(history.owners, visit.hostname, routesSpan);
  const isEdgeRestarted = restart !== undefined;
  return { history, visit, receipts, faults, isEdgeRestarted, routesSpan, apps };
}

/** Promise 1: a request reaches only the app that its hostname belongs to. */
function checkRoute({ receipts, apps }: Context): Finding {
  if (receipts.some(({ app }) => !apps.includes(app))) return "violated";
  return receipts.every(({ app }) => app === apps.at(-1)) ? "kept" : "earlier route";
}

/** Promise 2: access rules apply from the first response. */
function checkAccess({ history, visit, receipts, routesSpan }: Context): Finding {
  if (visit.hasCredentials) return "kept";
  let finding: Finding = "kept";
  for (const { app, isPrivate } of receipts) {
    const hadPassword = valuesDuring(history.passwords, app, routesSpan);
    if (isPrivate || !hadPassword.includes(false)) return "violated";
    if (hadPassword.includes(true)) finding = "rule in transit";
  }
  return finding;
}

/** Promise 3: a request is sent once, unless its connection closed or went silent. */
function checkRepetition({ visit, receipts, faults }: Context): Finding {
  if (receipts.length <= 1) return "kept";
  if (visit.kind === "post") return "violated";
  // A relay can deliver an aborted attempt late, so the successful one need not be the last.
  const undisturbed = receipts.filter(
    ({ host }) =>
      !faults.some(
        (fault) =>
          (isOutage(fault) && fault.host === host) ||
          (fault.kind === "interrupt" && fault.host === visit.edge),
      ),
  );
  return undisturbed.length <= 1 ? "retry after a failure" : "violated";
}

/** Promise 4: a request fails only if it was in flight on something that failed. */
function checkSuccess(context: Context): Finding {
  const { history, visit, faults, routesSpan, apps } = context;
  const { failure } = visit;
  if (failure === null) return "kept";
  const passwords = apps.map((app) => valuesDuring(history.passwords, app, routesSpan));
  const placements = apps.map((app) => valuesDuring(history.placements, app, routesSpan));

  if (failure.startsWith("401 "))
    return !visit.hasCredentials && passwords.flat().includes(true) ? "kept" : "violated";
  if (failure === "403 ACCESS_RULE_INVALID" && passwords.some(({ length }) => length > 1))
    return "backend before its rule";
  if (LIMIT_FAILURES.includes(failure)) return "limit or overload";
  if (outlastedDrain(context)) return "outlasted a drain";
  if (wasInFlight(context, placements.flat(2))) return "in flight";

  // The remaining exceptions explain only an edge's report that it has reached no machine.
  if (!/^50[234] [A-Z]/.test(failure)) return "violated";
  const isDown = (host: string) => faults.some((fault) => isOutage(fault) && fault.host === host);
  if (faults.some(({ kind, host }) => kind === "interrupt" && host === visit.edge))
    return "isolated edge";
  if (placements.flat().some((hosts) => hosts.every(isDown))) return "no healthy machine";
  const hasMoved = placements.some(({ length }) => length > 1);
  return context.isEdgeRestarted && hasMoved ? "restarted edge" : "violated";
}

/** Only WebSockets qualify, because every other request is much shorter than a drain's timeout. */
function outlastedDrain({ visit, receipts, faults }: Context): boolean {
  if (visit.failure !== "closed with 1001") return false;
  return faults.some(({ kind, host }) => {
    const isStop = kind === "stop" || kind === "wipe";
    if (host === visit.edge) return isStop || kind === "reload" || kind === "upgrade";
    return isStop && receipts.some((receipt) => receipt.host === host);
  });
}

function wasInFlight({ visit, receipts, faults }: Context, appHosts: readonly string[]): boolean {
  // A request that the edge has sent, but no backend has received, was on its way to one of the app's hosts.
  const isLost = receipts.length === 0 && visit.failure === "502 UPSTREAM_RESET";
  const hosts = isLost ? appHosts : receipts.map(({ host }) => host);
  return faults.some(({ kind, host, appliedMs }) => {
    if (kind === "kill")
      return visit.startMs <= appliedMs + SOCKET_CLOSE_MS && [visit.edge, ...hosts].includes(host);
    // TCP backs off, so a connection stays silent for a while after its line is repaired.
    return kind === "interrupt" && host !== visit.edge && hosts.includes(host);
  });
}

function isOutage({ kind }: Fault): boolean {
  return kind === "stop" || kind === "kill" || kind === "wipe" || kind === "interrupt";
}

const CHECKS = [
  [1, checkRoute],
  [2, checkAccess],
  [3, checkRepetition],
  [4, checkSuccess],
] as const;
const LIMIT_FAILURES = ["503 PROXY_OVERLOAD", "429 AUTH_BUSY"];
/** The kernel closes a killed process's sockets only after the process has left its namespace. */
const SOCKET_CLOSE_MS = 500;
/** An edge saves its routes once per second (`proxy.table_save_ms`), and a busy one later. */
const SAVED_ROUTES_AGE_MS = 3_000;
