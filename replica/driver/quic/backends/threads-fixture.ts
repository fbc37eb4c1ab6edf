/**
 * Runs as a process for `quiche-binding.e2e.test.ts`. It loads a TLS backend in one thread after another,
 * while the first thread stays alive if `keepsFirst` is set, and prints a report of each thread.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { setImmediate as nextIteration } from "node:timers/promises";
import { parentPort, Worker, workerData } from "node:worker_threads";
import type { Logger } from "#base/logger.ts";
import type { TransportCertificates } from "../../certificates/certificate-check.ts";
import { type BackendOptions, resolveSettings } from "../options.ts";
import { loadTlsBackend } from "./backend-choice.ts";
import { shareQuicheLoads } from "./quiche-binding.ts";

export interface ThreadPlan extends Pick<BackendOptions, "backend" | "addonPath"> {
  readonly certificates: TransportCertificates;
  readonly threads: number;
  readonly keepsFirst?: boolean;
}

export interface ThreadReport {
  readonly engine: string;
  /** True if a buffer that was passed to the backend has survived garbage collection. */
  readonly leaks: boolean;
  readonly events: readonly string[];
}

if (parentPort === null) await runThreads(JSON.parse(process.argv[2] ?? "") as ThreadPlan);
else parentPort.on("message", () => void report(workerData as ThreadPlan));

async function runThreads(plan: ThreadPlan): Promise<void> {
  shareQuicheLoads();
  const reports: unknown[] = [];
  const query = async (worker: Worker): Promise<void> => {
    worker.postMessage("report");
    reports.push(...(await once(worker, "message")));
  };
  let first: Worker | undefined;
  for (let count = 0; count < plan.threads; count += 1) {
    const worker = new Worker(new URL(import.meta.url), { workerData: plan });
    await query(worker);
    if (count === 0 && plan.keepsFirst === true) first = worker;
    else await worker.terminate();
  }
  if (first !== undefined) await query(first);
  await first?.terminate();
  process.stdout.write(JSON.stringify(reports));
}

async function report({ certificates, ...options }: ThreadPlan): Promise<void> {
  const events: string[] = [];
  const record = (event: string): void => void events.push(event);
  const log: Logger = { error: record, warn: record, info: record, with: () => log };
  const createEngine = await loadTlsBackend({ ...options, log });
  const engine = createEngine(certificates, resolveSettings({ local: "", certificates }));
  const place = { host: "127.0.0.1", port: 1 };
  const ids = { issued: () => undefined, retired: () => undefined };
  const connection = engine.connect({ id: randomBytes(8), local: place, remote: place, ids });
  const packet = new WeakRef(new Uint8Array(1_500));
  connection.send(packet.deref() as Uint8Array);
  // A WeakRef retains its target until the end of the task that has read it.
  await nextIteration();
  globalThis.gc?.();
  const leaks = packet.deref() !== undefined;
  parentPort?.postMessage({ engine: engine.name, leaks, events } satisfies ThreadReport);
}
