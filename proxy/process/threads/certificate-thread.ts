/**
 * Entry point of the certificate lookup thread. It reads and decrypts stored certificates for the data
 * planes, and copies them between the regional and the global cluster.
 */
import { parentPort, workerData } from "node:worker_threads";
import { LogLevelCell } from "#base/logger.ts";
import { repeat } from "#base/periodic-task.ts";
import { CertificateLookup } from "../../certificates/certificate-lookup.ts";
import { CertificateCopier } from "../../certificates/certificate-copier.ts";
import { EdgeKeyFile } from "../../certificates/edge-keys.ts";
import { scanPeriodMs, watchExpiry } from "../../certificates/expiry-watch.ts";
import { RecordReader } from "../../certificates/record-reader.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import type { CertificateThreadData } from "../certificate-thread-handle.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import {
  FIND_CERTIFICATE,
  IS_PUBLIC_IN_REGION,
  PUBLISH_RECORDS,
  RECORDS_CHANGED,
} from "../../certificates/topics.ts";
import { createThreadLog } from "./thread-log.ts";

const REFRESH_MS = 5_000;
const PUBLISH_TIMEOUT_MS = 10_000;

const { config, keyFile, logLevel, isActive } = workerData as CertificateThreadData;
const log = createThreadLog(new LogLevelCell(logLevel), "certificates");
const bus = new ThreadBus(config);
const regional = new RecordReader(config.db.path);
const global = config.global === undefined ? null : new RecordReader(config.global.db.path);
const readers = global === null ? [regional] : [regional, global];
// The only message is the command to stop. In a thread, `exit` ends only that thread.
parentPort?.once("message", () => {
  for (const reader of readers) reader.close();
  process.exit(0);
});
returnMemoryWhenIdle({ flush: "now" });
await Atomics.waitAsync(isActive, 0, 0).value;

const edgeKeys = new EdgeKeyFile(keyFile, log);
const lookup = new CertificateLookup({ readers, edgeKeys, log });
bus.serve(FIND_CERTIFICATE, (name) => lookup.find(name));
bus.serve(IS_PUBLIC_IN_REGION, (name) => regional.isPublic(name));
if (global !== null) startCopier(global);
repeat(REFRESH_MS, () => edgeKeys.refresh());
watchExpiry({
  reader: global ?? regional,
  bus,
  log,
  report: (survey) => parentPort?.postMessage(survey),
});

function startCopier(globalReader: RecordReader): void {
  const publishers = {
    regional: bus.caller(PUBLISH_RECORDS.regional, PUBLISH_TIMEOUT_MS),
    global: bus.caller(PUBLISH_RECORDS.global, PUBLISH_TIMEOUT_MS),
  };
  const copier = new CertificateCopier({
    node: config.replica.node,
    readers: { regional, global: globalReader },
    publish: (cluster, statements) => publishers[cluster](statements),
    log,
  });
  let nextSweep: NodeJS.Timeout | undefined;
  const sweep = async (): Promise<void> => {
    const startMs = performance.now();
    await copier.sweep();
    clearTimeout(nextSweep);
    nextSweep = setTimeout(() => void sweep(), scanPeriodMs(performance.now() - startMs));
  };
  // A replica that has just started reports that any row may have changed.
  const sweepSoon = setTimeout(() => void sweep(), REFRESH_MS);
  bus.subscribe(RECORDS_CHANGED, (keys) => {
    if (keys === null) sweepSoon.refresh();
    else void copier.compare(keys.map(([name]) => name));
  });
}
