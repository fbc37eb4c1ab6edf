/** The parts of an edge from which the dashboard's backend reads. */
import type { Logger } from "#base/logger.ts";
import type { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { Replica } from "#replica/replica.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { UsagePlan } from "#proxy/usage/usage-layout.ts";
import type { ProblemBoard } from "../../problems/problem-board.ts";
import type { Peer } from "./report-exchange.ts";
import type { QueryEdge } from "#proxy/table-builder/edge-query.ts";
import type { HostSessions } from "../api-schemas.ts";
import type { PlanQuery } from "#proxy/data-plane/dry-run/request-plan.ts";
import type { Prediction } from "../../diagnosis/steps.ts";
import type { ThreadBus } from "#proxy/threads/thread-bus.ts";
import type { TrafficSampler } from "./traffic-sampler.ts";

export interface FleetMemberOptions {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
  readonly replica: Pick<Replica, "actorId" | "direct" | "query">;
  readonly metrics: MetricSlots;
  /** Undefined if the edge does not count usage. */
  readonly usage?: UsagePlan | undefined;
  readonly problems: Pick<ProblemBoard, "list" | "forRoute" | "ofApp">;
  /** Returns the apps for which many recent requests have failed. */
  readonly failingApps?: () => readonly string[];
  /** Resolves with undefined if the edge runs no diagnosis. */
  readonly predict?: (query: PlanQuery) => Promise<Prediction | undefined>;
  readonly listSessions?: () => Promise<HostSessions[]> | undefined;
  /** Queries the routing table or the quarantine. Resolves with null while the edge is stopping. */
  readonly ask: QueryEdge;
  readonly log: Logger;
}

/** Everything that the lazily loaded code needs. */
export interface EdgeParts extends FleetMemberOptions {
  readonly sampler: TrafficSampler;
  readonly bus: ThreadBus;
  readonly send: (peer: Peer, payload: Uint8Array) => void;
}
