/** Starts the configured sources, and connects each one's thread to the publisher. */
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { withinLimit } from "#base/time-limit.ts";
import { AppHolds } from "./app-holds.ts";
import type { AppHandover, HandoverReader } from "../deploys/handover-route.ts";
import type { MemberFiles } from "./files/file-steps.ts";
import { EditDates } from "./files/edit-dates.ts";
import { UnappliedRules } from "./files/unapplied-rules.ts";
import { describeHandover } from "./handover-state.ts";
import type { MachineProbes } from "../deploys/machine-health.ts";
import { Reconciler } from "./reconciler.ts";
import { MemberApps } from "./restricted/member-apps.ts";
import { SharedSites } from "./sites/coordination/shared-sites.ts";
import { createRestrictedPolicies, createSourcePolicies } from "./source-policies.ts";
import { superviseSource } from "./source-supervision.ts";
import type { SourcePolicies } from "./source-policy.ts";
import type { SourceName } from "./source-update.ts";
import type { ControlContext } from "../service.ts";
import type { DashboardSite } from "../monitoring/dashboard/dashboard-site.ts";
import {
  type SourceMessage,
  type SourceSettings,
  type SourceThreadData,
  SourceWorker,
} from "./source-worker.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { ProblemBoard } from "../monitoring/problems/problem-board.ts";
import type { AddressLimits } from "../apps/tokens/address-limits.ts";
import type { AppQueries } from "../hosts/uplink/agent/app-queries.ts";

export interface SourcesOptions extends Pick<
  ControlContext,
  "config" | "stateFolder" | "replica" | "synced" | "log" | "metrics"
> {
  readonly addresses: Pick<AddressLimits, "setContainers">;
  /** Present on an edge whose API requires a token. */
  readonly dashboard?: DashboardSite | undefined;
  /** The IP address of a restricted host, which has no gossip address. */
  readonly certifiedIp?: string | undefined;
  /** Present on a restricted host. */
  readonly queries?: AppQueries | undefined;
  readonly publisher: Publisher;
  readonly probes: MachineProbes | null;
  readonly board: Pick<ProblemBoard, "setSource">;
}

export interface RunningSources extends HandoverReader {
  stop(): Promise<void>;
}

interface Progress {
  /** Resolves after the next scan or pass of any source. */
  step: PromiseWithResolvers<void>;
  /** Resolves after the next pass of any source. */
  pass: PromiseWithResolvers<void>;
}

/**
 * Starts all configured sources. It waits for Docker's
 * first update, because an edge must not route to addresses that have changed hands in its absence.
 */
export async function startSources(options: SourcesOptions): Promise<RunningSources> {
  const { sources, db, consul: agent } = options.config;
  const all: SourceSettings[] = [];
  if (sources.files)
    all.push({ source: "files", ...sources.files, defaults: options.config.sites });
  if (sources.docker) {
    const { socket, network, app_settings: allowsSettings } = sources.docker;
    all.push({
      source: "docker",
      socket,
      network,
      allowsSettings,
      recordsPath: `${db.path}.docker`,
      relayHost: options.config.relay.mode === "on" ? [options.config, options.stateFolder] : null,
    });
  }
  if (sources.consul) all.push({ source: "consul", ...sources.consul, agent });
  const holds = new AppHolds(options.publisher.backend, {
    isRestrictedHost: options.config.uplink !== undefined,
  });
  // Files may define any app, so the other sources wait until the directory has been read.
  if (sources.files) holds.set("files", [{ apps: null, reason: null }]);
  // On a restricted host, a label can close an app that has machines in other sources.
  if (options.queries && sources.docker?.app_settings)
    holds.set("docker", [{ apps: null, reason: null }]);
  const checked = Promise.withResolvers<void>();
  const progress: Progress = { step: Promise.withResolvers(), pass: Promise.withResolvers() };
  const running = all.map((settings) =>
    startSource(settings, options, { holds, progress }, () => {
      if (settings.source !== "docker") return;
      if (options.queries) holds.set("docker", []);
      checked.resolve();
    }),
  );
  using _limit = setTimeout(checked.resolve, FIRST_UPDATE_MS);
  if (sources.docker) await checked.promise;
  return {
    stop: async () => void (await Promise.all(running.map((one) => one.stop()))),
    retryHandover: async (appId) =>
      void (await Promise.all(running.map((one) => one.retryHandover(appId)))),
    async readHandover(appId) {
      const parts = await Promise.all(running.map((one) => one.readHandover(appId)));
      return {
        pending: parts.some(({ pending }) => pending),
        machines: parts.flatMap(({ machines }) => machines),
        problems: parts.flatMap(({ problems }) => problems),
        reason: parts.find(({ reason }) => reason)?.reason,
        warnings: parts.flatMap(({ warnings }) => warnings),
        superseded: progress.pass.promise,
      };
    },
  };
}

function startSource(
  settings: SourceSettings,
  options: SourcesOptions,
  { holds, progress }: { holds: AppHolds; progress: Progress },
  onApplied: () => void,
): RunningSources {
  const { config, replica, certifiedIp, synced, publisher, board, log, metrics } = options;
  const { source } = settings;
  const address =
    config.sources.host_address ?? certifiedIp ?? splitHostPort(replica.gossipAddress).host;
  const host = {
    node: config.replica.node,
    region: config.replica.region,
    address,
    allowsInternalTls: config.sources.internal_tls,
  };
  const objectsGauge = metrics.gauge("patina_source_objects", { source });
  const problemsGauge = metrics.gauge("patina_source_problems", { source });
  const retries = createRetryTimer(() => void reconciler.retry());
  const reconciler: Reconciler = new Reconciler({
    source,
    policies: createPolicies(options, { source, holds, onChange: () => void reconciler.retry() }),
    publisher,
    store: replica.store,
    holds,
    probes: options.probes,
    isRestrictedHost: config.uplink !== undefined,
    log,
    onPending: retries.request,
    onPass: ({ objects, ...messages }) => {
      objectsGauge.set(objects);
      problemsGauge.set(messages.problems.length);
      board.setSource(source, messages);
      advance(progress, "step");
      advance(progress, "pass");
    },
  });
  let worker: SourceWorker | undefined;
  const endRestarts = superviseSource(() => {
    const workerData: SourceThreadData = {
      settings,
      host,
      published: reconciler.publishedUnits(),
      machines: reconciler.publishedMachines(),
    };
    worker = new SourceWorker(workerData);
    worker.on("message", (message: SourceMessage) => {
      if ("containers" in message) options.addresses.setContainers(message.containers);
      else void reconciler.update(message).then(onApplied);
    });
    worker.on("scanned", () => advance(progress, "step"));
    worker.on("error", (error) => {
      const problems = [`the ${source} source failed and will be restarted: ${errorText(error)}`];
      void reconciler.update({ units: null, changed: new Map(), problems, warnings: [] });
    });
    return worker;
  });
  void synced.then(() => reconciler.retry());
  const audits = setInterval(() => void reconciler.audit(), AUDIT_MS);
  return {
    async stop() {
      clearInterval(audits);
      retries.stop();
      endRestarts();
      await Promise.all([worker?.terminate(), reconciler.stop()]);
    },
    retryHandover: (appId) => reconciler.retryHandover(appId),
    readHandover: (appId) =>
      readHandover(appId, { source, worker, reconciler, publisher, progress }),
  };
}

/** Calls `retry` once, `RETRY_MS` after the first of any number of requests. */
function createRetryTimer(retry: () => void) {
  let timer: NodeJS.Timeout | undefined;
  let isStopped = false;
  const run = (): void => {
    timer = undefined;
    retry();
  };
  return {
    request: (): void => {
      if (!isStopped) timer ??= setTimeout(run, RETRY_MS);
    },
    stop: (): void => {
      isStopped = true;
      clearTimeout(timer);
    },
  };
}

function advance(progress: Progress, event: keyof Progress): void {
  progress[event].resolve();
  progress[event] = Promise.withResolvers();
}

/** Waits for a scan and the pass that applies it, because the caller may have just edited a file. */
async function readHandover(
  appId: string,
  running: {
    source: SourceName;
    worker: SourceWorker | undefined;
    reconciler: Reconciler;
    publisher: Publisher;
    progress: Progress;
  },
): Promise<AppHandover> {
  const { source, worker, reconciler, publisher, progress } = running;
  const startedNs = process.hrtime.bigint();
  const deadlineMs = performance.now() + SCAN_WAIT_MS;
  const isCurrent = (): boolean =>
    source !== "files" || ((worker?.scannedNs ?? 0n) > startedNs && reconciler.isCurrent);
  if (source === "files") worker?.requestScan();
  while (!isCurrent() && performance.now() < deadlineMs)
    await withinLimit(progress.step.promise, deadlineMs - performance.now(), undefined);
  const isBehind = !isCurrent();
  const handover = await describeHandover(appId, { source, pass: reconciler.lastPass, publisher });
  return { ...handover, pending: handover.pending || isBehind };
}

function createPolicies(
  options: SourcesOptions,
  parts: { source: SourceName; holds: AppHolds; onChange: () => void },
): SourcePolicies {
  const { config, stateFolder, publisher, dashboard, queries } = options;
  if (queries === undefined) {
    const member = parts.source === "files" && createMemberFiles(options, parts.holds);
    return createSourcePolicies(publisher, parts.holds, { dashboard, ...member });
  }
  const host = { node: config.replica.node, stateFolder, queries, nowMs: () => performance.now() };
  return createRestrictedPolicies(publisher, new MemberApps({ ...parts, ...host }));
}

function createMemberFiles(options: SourcesOptions, holds: AppHolds): MemberFiles {
  const { config, stateFolder, replica, synced, publisher, log } = options;
  if (config.uplink !== undefined) return {};
  let confirmedMs = performance.now() + FIRST_SYNC_MS;
  void synced.then(() => (confirmedMs = 0));
  const isCurrent = (): boolean => {
    const { state, isComplete } = replica.completeness;
    return isComplete || (state === "unconfirmed" && performance.now() >= confirmedMs);
  };
  const nowMs = (): number => performance.now();
  const path = join(stateFolder, "accepted-rules.json");
  return {
    sites: new SharedSites({ publisher, store: replica.store, isCurrent, nowMs, log }),
    dates: new EditDates({
      publisher,
      store: replica.store,
      path: join(stateFolder, "edit-dates.json"),
      isCurrent,
    }),
    unapplied: new UnappliedRules({
      publisher,
      store: replica.store,
      holds,
      path,
      isCurrent,
      nowMs,
    }),
  };
}

/** Time for which a restarted host waits for its peers before it changes sites without them. */
const FIRST_SYNC_MS = 10_000;
/** Maximum time for which a request waits for the watched directory. */
const SCAN_WAIT_MS = 5_000;
/** Delay of the pass that retries unsettled objects and follows changed rows. */
const RETRY_MS = 2_000;
/** Maximum delay of startup. It exceeds the timeout of a request to Docker, which causes an update too. */
const FIRST_UPDATE_MS = 8_000;
const AUDIT_MS = 60_000;
