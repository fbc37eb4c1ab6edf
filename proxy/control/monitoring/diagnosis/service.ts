/** Raises the conditions that have no other owner, and checks each step of a request for `patina explain`. */
import { errorText } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import { every } from "#base/periodic-task.ts";
import { TaskOnDemand } from "#base/task-on-demand.ts";
import type { DiagnosisQuery } from "#replica/admin/admin-commands.ts";
import { FIND_SERVED_CHAIN, NAME_UNMATCHED } from "../../../data-plane/certificate-reports.ts";
import { PLAN_REQUEST, type PlanQuery } from "../../../data-plane/dry-run/request-plan.ts";
import { APP_LATENCIES } from "../../../data-plane/latency-sampler.ts";
import { RemovalStore } from "../../../removals/removal-store.ts";
import { blockedNamesOf } from "../../../removals/removal.ts";
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { UsageReader } from "../../../usage/usage-reader.ts";
import { QUERY_GLOBAL } from "../dashboard/fleet/topics.ts";
import { REQUESTS_SERVICE } from "../requests/service.ts";
import { CLOCK_CHECK_ROLE } from "../../certificates/internal-ca/service.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { ClockWatch } from "./clock-watch.ts";
import { DownHosts, isTracked } from "./down-hosts.ts";
import { FailingApps, hasOnlyStatus, responseCountsOf } from "./failing-apps.ts";
import { HungApps } from "./hung-apps.ts";
import { MissingCertificates, withoutTlsOff } from "./missing-certificates.ts";
import { SlowApps } from "./slow-apps.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";
import type { DiagnosedEdge, Prediction, Step } from "./steps.ts";

export const DIAGNOSIS_SERVICE: ControlService<Diagnosis> = {
  name: "diagnosis",
  roles: [CLOCK_CHECK_ROLE],
  start: (context) => new Diagnosis(context),
};

const loadSteps = lazyImport(() => import("./request-steps.ts"));

class Diagnosis {
  readonly #context: ControlContext;
  /** Null on a worker host, and for the global replica. */
  readonly #edge: DiagnosedEdge | null;
  #failing: FailingApps | undefined;
  readonly #clock: ClockWatch | undefined;

  constructor(context: ControlContext) {
    const { config, mode, cluster, replica, log } = (this.#context = context);
    this.#edge = mode === "edge" && cluster !== "global" ? this.#watchTraffic() : null;
    if (config.gossip.standalone) return;
    const clock = new ClockWatch({ node: config.replica.node, direct: replica.direct, log });
    this.#clock = clock;
    this.#context.resources.defer(() => clock.stop());
    this.#repeat(CLOCK_PERIOD_MS, () => clock.probe());
    if (this.#edge !== null) this.#watchHosts();
  }

  /** Predicts a request, and checks each of its steps. Returns undefined on a host without an edge. */
  async explain(query: DiagnosisQuery): Promise<(ExplainedRoute & { steps: Step[] }) | undefined> {
    if (this.#edge === null) return undefined;
    const { host, request, isSchemeAssumed } = query;
    const plan = request && (await this.#edge.planRequest({ host, request, isSchemeAssumed }));
    const route = await this.#context.queryEdge({ kind: "explain", host, plan });
    if (route === null) return undefined;
    return { ...route, steps: await (await loadSteps()).requestSteps(this.#edge, route, query) };
  }

  /** Like `explain`, but checks only the certificate, and lists no machines. */
  async predict(query: PlanQuery): Promise<Prediction | undefined> {
    if (this.#edge === null) return undefined;
    const plan = await this.#edge.planRequest(query);
    const { certificateSteps } = await loadSteps();
    const [certificate] = await certificateSteps(this.#edge, plan, query.host);
    return { plan, certificate };
  }

  /** Returns the apps that have the condition `app-failing` on this edge. */
  failingApps(): readonly string[] {
    return this.#failing?.list() ?? [];
  }

  /** Returns whether a reachable member's clock differs from this host's. */
  readonly isClockDisputed = async (): Promise<boolean> =>
    (await this.#clock?.isDisputed()) === true;

  #watchTraffic(): DiagnosedEdge {
    const { config, replica, shared, queryEdge, log, find } = this.#context;
    const bus = this.#context.resources.use(new ThreadBus(config));
    const findChain = bus.caller(FIND_SERVED_CHAIN, CALL_TIMEOUT_MS);
    const usage = shared.usage && new UsageReader(shared.usage);
    const queryCertificates: DiagnosedEdge["queryCertificates"] = config.global
      ? bus.caller(QUERY_GLOBAL, CALL_TIMEOUT_MS)
      : (statement) => replica.query(statement);
    const apps = (this.#failing = new FailingApps(log, (app) => responseCountsOf(usage, app)));
    const appUpdates = this.#updateOnDemand(TRAFFIC_PERIOD_MS, apps);
    const store = find(REQUESTS_SERVICE)?.store;
    if (store)
      store.onRequest = (request) => {
        apps.add(request, performance.now());
        if (!apps.isIdle) appUpdates.start();
      };
    const certificates = new MissingCertificates({
      log,
      findChain,
      publishersOf: async (names) =>
        withoutTlsOff(
          (await queryEdge({ kind: "publishedNames", names })) ?? [],
          queryCertificates,
        ),
    });
    const certificateUpdates = this.#updateOnDemand(TRAFFIC_PERIOD_MS, certificates);
    bus.subscribe(NAME_UNMATCHED, (name) => {
      certificates.add(name);
      certificateUpdates.start();
    });
    this.#watchLatencies(bus, apps, appUpdates);
    return {
      config,
      stateFolder: this.#context.stateFolder,
      log,
      findChain,
      planRequest: bus.caller(PLAN_REQUEST, PLAN_TIMEOUT_MS),
      queryCertificates,
      recentRequests: () => store?.list() ?? [],
      isFailing: (app) => apps.isFailing(app),
      hangOf: (app) => apps.hangOf(app),
      hasOnlyRedirected: (app) => hasOnlyStatus(usage, app, "3xx"),
      hasOnlyRejected: (app) => hasOnlyStatus(usage, app, "4xx"),
      rejectedProxyHeaders: () => shared.metrics.value("patina_http_proxy_headers_refused_total"),
      routeOf: (host) => queryEdge({ kind: "explain", host }),
    };
  }

  #watchLatencies(bus: ThreadBus, failing: FailingApps, failingUpdates: TaskOnDemand): void {
    const { log, metrics } = this.#context;
    const apps = new SlowApps(log, metrics.gauge("patina_responding_apps"));
    const updates = this.#updateOnDemand(LATENCY_PERIOD_MS, apps);
    const hung = new HungApps();
    bus.subscribe(APP_LATENCIES, (samples) => {
      const nowMs = performance.now();
      apps.add(samples, nowMs);
      updates.start();
      for (const [app, requests] of hung.add(samples, nowMs)) failing.addHang(app, requests, nowMs);
      if (!failing.isIdle) failingUpdates.start();
    });
  }

  #watchHosts(): void {
    const { queryEdge, stateFolder, log } = this.#context;
    const hosts = new DownHosts(log);
    const removals = new RemovalStore(stateFolder);
    this.#repeat(HOSTS_PERIOD_MS, async () => {
      const down = (await queryEdge({ kind: "downHosts" })) ?? [];
      removals.refresh();
      hosts.update(
        down.filter((host) => isTracked(host, this.#context)),
        blockedNamesOf(removals.all),
      );
    });
  }

  /** Runs a task periodically until the service stops. */
  #repeat(periodMs: number, task: () => Promise<void> | void): void {
    this.#context.resources.use(every(periodMs, task, this.#logFailure));
  }

  /** Returns a task that, after each `start`, updates a monitor periodically until it is idle. */
  #updateOnDemand(periodMs: number, monitor: Monitor): TaskOnDemand {
    return this.#context.resources.use(
      new TaskOnDemand({
        periodMs,
        run: () => monitor.update(performance.now()),
        hasWork: () => !monitor.isIdle,
        logFailure: this.#logFailure,
      }),
    );
  }

  /** A thread that does not respond is reported by the watchdog. */
  readonly #logFailure = (error: unknown): void =>
    this.#context.log.debug?.(
      "diagnosis-failed",
      `a condition was not updated: ${errorText(error)}`,
    );
}

interface Monitor {
  readonly isIdle: boolean;
  update(nowMs: number): Promise<void> | void;
}

const TRAFFIC_PERIOD_MS = 1_000;
const LATENCY_PERIOD_MS = 15_000;
const HOSTS_PERIOD_MS = 5_000;
const CLOCK_PERIOD_MS = 10_000;
/** Allows for a certificate lookup that times out, and for a filter that waits. */
const PLAN_TIMEOUT_MS = 8_000;
const CALL_TIMEOUT_MS = 3_000;
