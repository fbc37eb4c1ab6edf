/** Reads this edge's state, collects the reports of the other edges, and caches the overview. */
import { sharedResult } from "#base/shared-result.ts";
import type { Fleet } from "../api-schemas.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import { truncate } from "#proxy/table-builder/views/setting-text.ts";
import { firstProblems, type Problem, shortened, withoutApp } from "../../../problem.ts";
import { DECLARED_LENGTH_MAX, TEXT_LENGTH_MAX, type EdgeReport } from "./edge-report.ts";
import type { EdgeParts } from "./edge-parts.ts";
import { createOverview, declaredElsewhere, type ReportedEdge } from "./fleet-overview.ts";
import { createReport } from "./own-report.ts";
import { ReportExchange } from "./report-exchange.ts";
import { DURATION_METRIC } from "./traffic-sampler.ts";
import { hostConditions } from "../../problems/host-conditions.ts";
import { isTracked } from "../../diagnosis/down-hosts.ts";

export class FleetCollector {
  readonly exchange: ReportExchange;
  readonly overview = sharedResult(OVERVIEW_AGE_MS, () => this.#collect());
  readonly #parts: EdgeParts;
  readonly #listHosts: () => Promise<readonly HostView[]>;
  readonly #state = sharedResult(STATE_AGE_MS, () => this.#readState());
  /** The edges of the latest overview. */
  #edges: readonly ReportedEdge[] = [];

  constructor(parts: EdgeParts, listHosts: () => Promise<readonly HostView[]>) {
    this.#parts = parts;
    this.#listHosts = listHosts;
    this.exchange = new ReportExchange({
      send: parts.send,
      log: parts.log,
      ownReport: () => this.#ownReport(),
    });
  }

  /** Returns the problems of the other regions, and a warning for each region without a report. */
  async problemsElsewhere(): Promise<Problem[]> {
    await this.overview();
    const { node } = this.#parts.config.replica;
    const unreported = [...Map.groupBy(this.#edges, ({ region }) => region)]
      .filter(([, edges]) => edges.every(({ report }) => report === null))
      .map(([region]): Problem => {
        const message = `The problems of the region ${region} are not shown, because none of its edges has responded.`;
        return { kind: "source", severity: "warning", subject: region, message };
      });
    return [...declaredElsewhere(this.#edges, node), ...unreported];
  }

  /** Only the edges of other clusters need `declared`, because a host notifies all edges of its own. */
  async #ownReport(): Promise<EdgeReport> {
    const { config, problems } = this.#parts;
    const { report } = await this.#state();
    if (config.global === undefined) return report;
    const listed = firstProblems(
      await problems.list(REPORT_WAIT_MS),
      REPORTED_MAX,
      config.replica.node,
    );
    return {
      ...report,
      declared: listed.map((one) =>
        shortened({ ...one, subject: truncate(one.subject, TEXT_LENGTH_MAX) }, DECLARED_LENGTH_MAX),
      ),
    };
  }

  async #collect(): Promise<Fleet> {
    const { config, metrics } = this.#parts;
    const { node, region, latitude = null, longitude = null } = config.replica;
    const { hosts, workers, report } = await this.#state();
    const others = hosts.filter(
      (host) => host.kind === "edge" && host.id !== node && isTracked(host, this.#parts),
    );
    // An edge of this region can be a member of both clusters.
    const memberships = [...Map.groupBy(others, ({ id }) => id).values()].map((both) =>
      both.toSorted((one, other) => rankOf(one) - rankOf(other)),
    );
    const preferred = memberships.flatMap((both) => both.slice(0, 1));
    const [declared, outbound = []] = await Promise.all([
      this.#parts.problems.list(),
      this.#parts.listSessions?.(),
      this.exchange.collect(preferred.filter(({ isUp }) => isUp)),
    ]);
    const nowMs = Date.now();
    const edges = preferred.map((host, at): ReportedEdge => {
      const reports = (memberships[at] ?? []).flatMap((one) => this.exchange.reportOf(one) ?? []);
      const [latest = null] = reports.toSorted((one, other) => other.receivedMs - one.receivedMs);
      return { node: host.id, region: host.region, isUp: host.isUp, report: latest };
    });
    this.#edges = [
      { node, region, isUp: true, report: { ...report, receivedMs: nowMs } },
      ...edges,
    ];
    const overview = createOverview({
      node,
      nowMs,
      edges: this.#edges,
      hosts: [{ region, latitude, longitude }, ...hosts],
      workers,
      problems: firstProblems(declared, SHOWN_MAX, node).map(withoutApp),
      boundsMs: (metrics.read(DURATION_METRIC).declaration.buckets ?? []).map((one) => one * 1_000),
    });
    return outbound.length === 0 ? overview : { ...overview, outbound_hosts: outbound };
  }

  async #readState(): Promise<
    Record<"hosts" | "workers", readonly HostView[]> & { report: EdgeReport }
  > {
    const { config, metrics, sampler } = this.#parts;
    const hosts = await this.#listHosts();
    const workers = hosts.filter(
      (host) => host.kind !== "edge" && host.cluster === "regional" && isTracked(host, this.#parts),
    );
    const report = createReport({
      node: config.replica.node,
      nowMs: Date.now(),
      conditions: hostConditions(),
      hosts,
      isStale: metrics.value("patina_route_stale") > 0,
      connections: metrics.value("patina_http_connections"),
      sampler,
    });
    return { hosts, workers, report };
  }
}

function rankOf({ isUp, cluster }: HostView): number {
  return (isUp ? 0 : 2) + (cluster === "regional" ? 0 : 1);
}

/** Limits the rate of collections, however many dashboards are open. */
const OVERVIEW_AGE_MS = 3_000;
/** Number of problems of sources and settings that the overview shows for this cluster, and for another. */
const SHOWN_MAX = 150;
const REPORTED_MAX = 20;
/** The requesting edge waits 350 ms for a report. */
const REPORT_WAIT_MS = 50;
const STATE_AGE_MS = 1_000;
