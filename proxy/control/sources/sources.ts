/** Starts the configured sources, and connects each one's thread to the publisher. */
import { Worker } from "node:worker_threads";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/metric-slots.ts";
import type { ConsulConfig } from "../../../replica/config.ts";
import { AppHolds } from "./app-holds.ts";
import { Reconciler } from "./reconciler.ts";
import type { PublishedMachine, SourceUpdate } from "./source-update.ts";
import type { Replica } from "../../../replica/replica.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { HostIdentity } from "./labels.ts";
import type { Publisher } from "../objects/publisher.ts";

type SourceSettings =
  | { readonly source: "files"; readonly path: string }
  | {
      readonly source: "docker";
      readonly socket: string;
      readonly recordsPath: string;
      readonly network?: string | undefined;
    }
  | { readonly source: "consul"; readonly tag: string; readonly agent: ConsulConfig };

export interface SourceThreadData {
  readonly settings: SourceSettings;
  readonly host: HostIdentity;
  /** The units whose objects are already published. */
  readonly published: readonly string[];
  readonly machines: readonly PublishedMachine[];
}

export interface SourcesOptions {
  readonly config: PatinaConfig;
  readonly replica: Pick<Replica, "gossipAddress">;
  readonly publisher: Publisher;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

/** Starts all configured sources, and returns a function that stops them. */
export function startSources(options: SourcesOptions): () => Promise<void> {
  const { sources, db, consul: agent } = options.config;
  const all: SourceSettings[] = [];
  if (sources.files) all.push({ source: "files", ...sources.files });
  if (sources.docker)
    all.push({ source: "docker", ...sources.docker, recordsPath: `${db.path}.docker` });
  if (sources.consul) all.push({ source: "consul", ...sources.consul, agent });
  const holds = new AppHolds(options.publisher.backend);
  // Only files define apps, so the other sources wait until the directory has been read.
  if (sources.files) holds.set("files", [{ apps: null, reason: null }]);
  const stops = all.map((settings) => startSource(settings, options, holds));
  return async () => void (await Promise.all(stops.map((stop) => stop())));
}

function startSource(
  settings: SourceSettings,
  { config, replica, publisher, log, metrics }: SourcesOptions,
  holds: AppHolds,
): () => Promise<void> {
  const { source } = settings;
  const address = config.sources.host_address ?? splitHostPort(replica.gossipAddress).host;
  const host = { node: config.replica.node, region: config.replica.region, address };
  const objectsGauge = metrics.gauge("patina_source_objects", { source });
  const problemsGauge = metrics.gauge("patina_source_problems", { source });
  const reconciler = new Reconciler({
    source,
    publisher,
    holds,
    log,
    onPass: ({ objects, problems }) => {
      objectsGauge.set(objects);
      problemsGauge.set(problems);
    },
  });
  let worker: Worker | null = null;
  const startThread = (): void => {
    const workerData: SourceThreadData = {
      settings,
      host,
      published: reconciler.publishedUnits(),
      machines: reconciler.publishedMachines(),
    };
    worker = new Worker(new URL("./source-thread.ts", import.meta.url), {
      name: source,
      workerData,
    });
    worker.on("message", (update: SourceUpdate) => void reconciler.update(update));
    worker.on("exit", () => (worker = null));
    worker.on("error", (error) => {
      const problems = [`the ${source} source failed and will be restarted: ${errorText(error)}`];
      void reconciler.update({ units: null, changed: new Map(), problems, warnings: [] });
    });
  };
  startThread();
  let ticks = 0;
  const timer = setInterval(() => {
    if (worker === null) startThread();
    ticks += 1;
    void reconciler.retry({ shouldVerify: ticks % VERIFY_TICKS === 0 });
  }, RETRY_MS);
  return async () => {
    clearInterval(timer);
    await Promise.all([worker?.terminate(), reconciler.stop()]);
  };
}

const RETRY_MS = 2_000;
/** Published objects are checked for deletion by SQL every five minutes. */
const VERIFY_TICKS = 150;
