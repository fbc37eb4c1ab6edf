/** The results of the queries `routes` and `explain`. */
import type { TcpMode } from "#model/rows/tcp-claims.ts";
import type { Via } from "#routing/types.ts";
import type { RequestPlan } from "../data-plane/dry-run/request-plan.ts";
import type { ExplainedSetting } from "./settings-view.ts";

export interface RoutePage {
  readonly total: number;
  readonly routes: readonly RouteLine[];
  readonly next: string | null;
}

export interface RouteLine {
  readonly hostname: string;
  readonly app: string | null;
  /** The service that the hostname maps to, or null if it does not specify one. */
  readonly service: string | null;
  /** Set if the hostname or port leads to a TCP service. */
  readonly tcp?: TcpMode;
  /** Number of upstream services that can receive traffic. */
  readonly candidates: number;
  /** Number of the app's machines that are excluded from routing. */
  readonly excluded: number;
  /**
   * The machine that would receive a request if none were in flight, or null if there is no such
   * machine.
   */
  readonly nearest: {
    readonly machine: string;
    readonly region: string;
    readonly rttMs: number;
  } | null;
}

export interface ExplainedCandidate {
  readonly machine: string;
  readonly address: { readonly host: string; readonly port: number };
  readonly service?: string;
  readonly via?: Via & { readonly app: string };
  readonly node: string;
  readonly region: string;
  readonly isRegion: boolean;
  readonly isTls: boolean;
  readonly skipsVerification?: true | undefined;
  readonly serverName?: string | undefined;
  readonly avoidedFor: string;
}

/** The fields of an explanation that the edge's own checks read. `patina explain` receives more. */
export interface ExplainedRoute {
  readonly app: string | null;
  readonly service?: { readonly tcp?: string } | null;
  readonly candidates: readonly ExplainedCandidate[];
  readonly excluded: readonly { readonly machine: string; readonly reason: string }[];
  /** The settings of the app that receives the request. */
  readonly settings: readonly ExplainedSetting[];
  readonly brokenRules: readonly string[];
  /** The app because of which `proxy.require_app_settings` denies the request. */
  readonly appWithoutSettings?: string;
  readonly plan?: RequestPlan;
  /** The app that owns the hostname. A rule can lead to another app. */
  readonly owner: { readonly app: string } | null;
}
