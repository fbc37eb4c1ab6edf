/** The inputs and results of the checks that `patina explain` makes along the path of a request. */
import type { Logger } from "#base/logger.ts";
import type { Replica } from "#replica/replica.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { PlanQuery, RequestPlan } from "../../../data-plane/dry-run/request-plan.ts";
import type { RecordedRequest } from "../../../data-plane/request-types.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";

export interface Step {
  readonly step:
    | "dns"
    | "listener"
    | "hostname"
    | "certificate"
    | "redirect"
    | "access"
    | "route"
    | "gateway"
    | "relay"
    | "machine"
    | "requests";
  /** A `note` describes something that may be intended, or that the edge cannot verify. */
  readonly result: "ok" | "note" | "failed";
  readonly message: string;
  readonly remedy?: string;
  /** Set if the step fails because of a deliberate setting. */
  readonly isIntended?: true;
}

export interface Prediction {
  readonly plan: RequestPlan;
  /** Undefined if the request needs no certificate, even after a redirect. */
  readonly certificate: Step | undefined;
}

export function ok(step: Step["step"], message: string): Step {
  return { step, result: "ok", message };
}

export function note(step: Step["step"], message: string): Step {
  return { step, result: "note", message };
}

/** Returns a note about a likely cause of an outage, which the edge cannot confirm. */
export function suspected(step: Step["step"], message: string, remedy: string): Step {
  return { step, result: "note", message, remedy };
}

export function failed(step: Step["step"], message: string, remedy: string): Step {
  return { step, result: "failed", message, remedy };
}

export interface DiagnosedEdge {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
  readonly log: Logger;
  /** Returns the PEM chain that the HTTPS listener has for a name, or null. */
  readonly findChain: (name: string) => Promise<string | null>;
  readonly planRequest: (query: PlanQuery) => Promise<RequestPlan>;
  /** Reads the database that has the certificates of all regions. */
  readonly queryCertificates: (
    ...statement: Parameters<Replica["query"]>
  ) => Promise<readonly (readonly unknown[])[]>;
  /** Returns the slow and failed requests, the newest first. */
  readonly recentRequests: () => readonly RecordedRequest[];
  readonly isFailing: (app: string) => boolean;
  /** Returns the cause if the app is failing because it hangs, and otherwise null. */
  readonly hangOf: (app: string) => string | null;
  /** Returns whether this edge has counted a 3xx response for the app, but no 2xx response. */
  readonly hasOnlyRedirected: (app: string) => boolean;
  /** Returns whether this edge has counted a 4xx response for the app, but no 2xx response. */
  readonly hasOnlyRejected: (app: string) => boolean;
  /** Returns the number of connections that were closed because they had no valid PROXY header. */
  readonly rejectedProxyHeaders: () => number;
  readonly routeOf: (host: string) => Promise<ExplainedRoute | null>;
  /** Replaces the system's resolver. */
  readonly resolve?: (name: string) => Promise<string[]>;
}
