/** Supplies the dashboard's API on an edge, from its databases, its routing table and its files. */
import { PatinaError } from "#base/errors.ts";
import type { DashboardBackend, SearchQuery } from "../dashboard-backend.ts";
import type {
  HistoryQuery,
  MachinesQuery,
  TypedRequest,
} from "#proxy/table-builder/views/view-queries.ts";
import type * as Views from "#proxy/table-builder/views/view-schemas.ts";
import type * as Api from "../api-schemas.ts";
import type { EdgeQuery, ResultOf } from "#proxy/table-builder/edge-query.ts";
import { hasScheme, readRequest } from "#proxy/table-builder/views/typed-request.ts";
import { UsageReader } from "#proxy/usage/usage-reader.ts";
import type { UsageBaseline } from "#proxy/usage/usage-types.ts";
import type { Problem } from "../../../problem.ts";
import {
  APP,
  countersSince,
  DURATION_BOUNDS_MS,
  requestsOf,
  STATUS_CLASSES,
  CACHE_RESULTS,
} from "#proxy/usage/usage-counters.ts";
import { AppCatalog } from "./app-catalog.ts";
import { listApps } from "./app-list.ts";
import type { Query } from "./app-search.ts";
import { withCertificates } from "./certificate-views.ts";
import { FleetCollector } from "./fleet-collector.ts";
import type { EdgeParts } from "./edge-parts.ts";
import type { ReportExchange } from "./report-exchange.ts";
import { quarantineEntries, readStalls } from "./stall-views.ts";
import { QUERY_GLOBAL } from "./topics.ts";

export class EdgeBackend implements DashboardBackend {
  readonly ask: EdgeParts["ask"];
  readonly #parts: EdgeParts;
  readonly #catalog: AppCatalog;
  readonly #collector: FleetCollector;
  readonly #usage: UsageReader | null;
  /** Reads the database with the certificates of all regions. Null if the edge uses no stored ones. */
  readonly #certificates: Query | null;
  #viewing = Promise.resolve();

  constructor(parts: EdgeParts) {
    const { config, replica, bus } = parts;
    const regional: Query = (statement) => replica.query(statement);
    const global = config.global ? bus.caller(QUERY_GLOBAL, GLOBAL_TIMEOUT_MS) : null;
    const hasCertificates = config.certificates.edge_key_file !== undefined;
    this.ask = parts.ask;
    this.#parts = parts;
    this.#usage = parts.usage === undefined ? null : new UsageReader(parts.usage);
    this.#catalog = new AppCatalog(regional, global);
    this.#certificates = hasCertificates ? (global ?? regional) : null;
    this.#collector = new FleetCollector(parts, () => this.#ask({ kind: "hosts" }));
  }

  get exchange(): ReportExchange {
    return this.#collector.exchange;
  }

  search(query: SearchQuery): Promise<Api.AppSearch> {
    const { ask, failingApps = () => [] } = this.#parts;
    const healthOf = (apps: readonly string[]) => this.#view({ kind: "appHealth", apps });
    return listApps({ catalog: this.#catalog, ask, healthOf, failingApps }, query);
  }

  async detail(app: string): Promise<Api.AppDetail | null> {
    const [{ isKnown, ...settings }, { hostnames, ...row }] = await Promise.all([
      this.#view({ kind: "appSettings", app }),
      this.#catalog.read(app, HOSTNAMES_MAX + 1),
    ]);
    if (!isKnown && row.node === null && hostnames.length === 0) return null;
    const listed = hostnames.slice(0, HOSTNAMES_MAX);
    const problems = await this.#parts.problems.ofApp(app);
    const warnings = [...settings.warnings, ...problems.map(({ message }) => message)];
    if (this.#parts.failingApps?.().includes(app) === true)
      warnings.push("Many recent requests have failed, or have received no response.");
    const detail: Api.AppDetail = {
      id: app,
      ...row,
      ...settings,
      warnings,
      hostnames: listed.map((one) => ({ ...one, certificate: null, acme: null })),
      has_more_hostnames: hostnames.length > listed.length,
    };
    if (this.#certificates === null) return detail;
    try {
      return { ...detail, hostnames: await withCertificates(this.#certificates, listed) };
    } catch (error) {
      if (!(error instanceof PatinaError) || error.code !== "EDGE_SILENT") throw error;
      const warning = "The certificates cannot be listed, because the global replica is down.";
      return { ...detail, warnings: [...detail.warnings, warning] };
    }
  }

  machines(query: MachinesQuery): Promise<Views.AppMachines> {
    return this.#view({ kind: "appMachines", ...query });
  }

  traffic(app: string, baseline?: UsageBaseline): Api.AppTraffic | null {
    return (
      this.#usage &&
      readTraffic(countersSince(this.#usage.readOne(app), baseline?.counters), Date.now())
    );
  }

  async explain(url: string, request: TypedRequest): Promise<Api.RouteExplanation> {
    const query = { ...readRequest(url, request), isSchemeAssumed: !hasScheme(url) };
    const prediction = await this.#parts.predict?.(query);
    if (prediction === undefined)
      throw new PatinaError("EDGE_SILENT", "this edge cannot predict requests yet");
    const { plan, certificate: step } = prediction;
    const route = await this.#view({ kind: "routeDecision", plan });
    const problems = await this.#parts.problems.forRoute({ ...route, plan });
    if (step?.result === "failed") {
      const { message, remedy } = step;
      problems.unshift({
        kind: "certificate",
        severity: step.isIntended ? "warning" : "critical",
        subject: route.host,
        message,
        remedy,
      });
    }
    return { ...route, problems };
  }

  fleet(): Promise<Api.Fleet> {
    return this.#collector.overview();
  }

  problemsElsewhere(): Promise<Problem[]> {
    return this.#collector.problemsElsewhere();
  }

  history(query: HistoryQuery): Promise<Views.History> {
    return this.#ask({ kind: "history", ...query });
  }

  stalls(): Promise<Api.Stalls> {
    return Promise.try(() => ({ stalls: readStalls(this.#parts.stateFolder) }));
  }

  async quarantine(): Promise<Api.QuarantineList> {
    const listing = await this.#ask({
      kind: "quarantine",
      action: "list",
      id: "",
    });
    const { holds, origins, changesets } = listing;
    if (holds.length + origins.length + changesets.length === 0) return { entries: [] };
    const hosts = await this.#ask({ kind: "hosts" });
    const names = new Map(hosts.map(({ actorId, id }) => [actorId, id]));
    const nameOf = (actorId: string) =>
      actorId === "" ? "unknown" : (names.get(actorId) ?? actorId);
    return { entries: quarantineEntries(listing, nameOf) };
  }

  async release(id: string): Promise<boolean> {
    const result = await this.#ask({ kind: "quarantine", action: "release", id });
    if (!("problem" in result)) return true;
    if (result.isUnsaved === true) throw new PatinaError("STORE_FSYNC", result.problem);
    return false;
  }

  /**
   * Runs a query whose cost grows with the size of an app. Such queries run one at a time, with a pause
   * as long as the query after each, so that viewers cannot keep the table thread from applying changes.
   */
  #view<Asked extends EdgeQuery>(question: Asked): Promise<ResultOf<Asked>> {
    const previous = this.#viewing;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#viewing = promise;
    return previous.then(() => {
      const startMs = performance.now();
      const pause = () => void setTimeout(resolve, performance.now() - startMs).unref();
      return this.#ask(question).finally(pause);
    });
  }

  async #ask<Asked extends EdgeQuery>(question: Asked): Promise<ResultOf<Asked>> {
    const answer = await this.#parts.ask(question);
    if (answer === null) throw new PatinaError("EDGE_SILENT", "the edge is stopping");
    return answer;
  }
}

/** Reads an app's running totals from the usage counters, for the dashboard's charts. */
function readTraffic(counters: Float64Array, nowMs: number): Api.AppTraffic {
  const countOf = (status: "4xx" | "5xx") =>
    counters[APP.statuses + STATUS_CLASSES.indexOf(status)] ?? 0;
  const buckets = counters.subarray(APP.buckets, APP.buckets + DURATION_BOUNDS_MS.length + 1);
  return {
    time: nowMs,
    requests: requestsOf(counters),
    client_errors: countOf("4xx"),
    errors: countOf("5xx"),
    bytes_in: counters[APP.receivedBytes] ?? 0,
    bytes_out: counters[APP.sentBytes] ?? 0,
    in_flight: counters[APP.inFlight] ?? 0,
    cache_hits: counters[APP.cacheLookups + CACHE_RESULTS.indexOf("hit")] ?? 0,
    cache_misses: counters[APP.cacheLookups + CACHE_RESULTS.indexOf("miss")] ?? 0,
    latency: { bounds_ms: DURATION_BOUNDS_MS, counts: [...buckets] },
  };
}

const HOSTNAMES_MAX = 100;
const GLOBAL_TIMEOUT_MS = 2_000;
