/** The call with which `patina explain` has the data plane predict a request, and its result. */
import type { ExplainedRequest } from "#replica/types.ts";
import type { Destination } from "#routing/rules/split.ts";
import type { AssumptionSubject } from "../../exchange/filter.ts";
import { callTopic } from "../../threads/thread-bus.ts";

/** The main thread serves this topic. */
export const PLAN_REQUEST = callTopic<PlanQuery, RequestPlan>("plan-request");

export interface PlanQuery {
  /** The URL's host with its port, or the port claim of a TCP service. */
  readonly host: string;
  readonly request: ExplainedRequest;
  /** The user has typed no scheme, so the edge chooses the one that it serves the host with. */
  readonly isSchemeAssumed?: boolean | undefined;
}

export interface RequestPlan {
  /** The host that selects the app. A `Host` header replaces the URL's. */
  readonly host: string;
  /** The published hostname or pattern that matches `host`, or "" if none does. */
  readonly hostname: string;
  /** It is `tcp` for a connection on which the edge performs no TLS handshake. */
  readonly scheme: "http" | "https" | "tcp";
  readonly outcome: Outcome;
  /** The filters that act on the request, in order, up to the one that responds. */
  readonly filters: readonly FilterEffect[];
  /** The edge's own response, which the client gets if its connection succeeds. */
  readonly response: { readonly status: number; readonly lines: readonly string[] } | null;
  /** The rule that matches, by its position in `routes`. This field and the next ones describe `admitted`. */
  readonly rule: { readonly index: number; readonly name: string | null } | null;
  /** The path and query that the upstream receives. */
  readonly target: string;
  /** Sorted by share, the largest first. Empty if a rule responds. */
  readonly destinations: readonly PlannedDestination[];
  readonly admitted: AdmittedRequest;
}

export interface Outcome {
  readonly kind: "machine" | "region" | "response" | "handshake_failure" | "no_connection";
  /** A sentence without its final period, such as "the edge responds with 401 (AUTH_REQUIRED)". */
  readonly summary: string;
  /** The status of the edge's own response. */
  readonly status: number | null;
  /** The code in `patina-error`. */
  readonly error: string | null;
  /** The filter that has responded. */
  readonly filter: string | null;
  /** The app that the request has reached last. */
  readonly app: string | null;
  readonly machine: string | null;
  readonly region: string | null;
  /** Lists whatever could give a real request another outcome. */
  readonly assumptions: readonly Assumption[];
}

export interface Assumption {
  readonly subject: AssumptionSubject;
  readonly message: string;
}

export interface FilterEffect {
  readonly app: string;
  readonly name: string;
  readonly effect: string;
}

export interface PlannedDestination extends Destination {
  readonly share: number;
  /** The destination's app does not allow the rule or split that leads to it. */
  readonly isForbidden: boolean;
}

/**
 * Describes the request as if only the routing rules could stop it. It shows the route behind a password,
 * and the further obstacles that a client would meet after the first one.
 */
export interface AdmittedRequest {
  readonly outcome: Outcome;
  /** The filters whose rejection was ignored. */
  readonly rejections: readonly Rejection[];
  /** The routing table key of the auth app that a filter has consulted, or null. */
  readonly authRoute: string | null;
}

export interface Rejection extends FilterEffect {
  readonly status: number;
  readonly error: string | null;
  /** A client with credentials, or with another address than the assumed one, may be admitted. */
  readonly dependsOnClient: boolean;
}

/** Returns an outcome in which the fields that `known` lacks are empty. */
export function outcomeOf(known: Pick<Outcome, "kind" | "summary"> & Partial<Outcome>): Outcome {
  const { kind, summary, status = null, error = null, filter = null, app = null } = known;
  const { machine = null, region = null, assumptions = [] } = known;
  return { kind, summary, status, error, filter, app, machine, region, assumptions };
}
