/**
 * Worker thread for `table-readers.e2e.test.ts`. It reads the routing table in a tight loop and
 * reports any inconsistent results.
 */
import { parentPort, workerData } from "node:worker_threads";
import type { SharedTablePlan } from "./shared-table.ts";
import { attachReader } from "./shared-table.ts";
import type { Candidate } from "../types.ts";

/** The `workerData` of a reader thread. */
export interface ReaderThreadData {
  readonly plan: SharedTablePlan;
  readonly hosts: readonly string[];
  /** Number of machines per app. */
  readonly machines: number;
  /** Flag that the test sets to a non-zero value to stop the thread. */
  readonly end: SharedArrayBuffer;
}

/** The result that a reader thread posts when it stops. */
export interface ReaderThreadReport {
  readonly reads: number;
  /** Number of distinct candidate sets that the thread saw. */
  readonly versions: number;
  readonly wrong: readonly string[];
}

/** Returns an address that encodes a machine's app, version and index. */
export function addressOf(app: number, version: number, machine: number): string {
  return `[2001:db8::${(app + 1).toString(16)}:${(version + 1).toString(16)}]:${machine + 1}`;
}

if (parentPort !== null && workerData !== null) {
  parentPort.postMessage(read(workerData as ReaderThreadData));
}

function read({ plan, hosts, machines, end }: ReaderThreadData): ReaderThreadReport {
  const reader = attachReader(plan);
  const isOver = new Int32Array(end);
  const wrong: string[] = [];
  const seen = new Set<string>();
  let reads = 0;
  for (; Atomics.load(isOver, 0) === 0 && wrong.length < 10; reads += 1) {
    const app = reads % hosts.length;
    const host = hosts[app] as string;
    const { candidate } = reader.pick(host, [], 0);
    if (candidate === null) wrong.push(`${host} had no machine`);
    else if (!isOf(app, candidate)) wrong.push(`picked ${describe(candidate)}`);
    const views = reader.candidates(host, 0);
    const versions = new Set(views.map((view) => view.candidate.machineId.split("-")[1]));
    const isWhole =
      versions.size === 1 &&
      views.length === machines &&
      views.every((view) => isOf(app, view.candidate));
    if (!isWhole) {
      wrong.push(`${host}: ${views.map((view) => describe(view.candidate)).join(", ")}`);
    }
    seen.add(`${app} ${[...versions].join(" ")}`);
  }
  return { reads, versions: seen.size, wrong };
}

/** Returns whether a candidate belongs to the app and has the address from its machine's row. */
function isOf(app: number, { appId, machineId, serviceName, host, port, region }: Candidate) {
  const [of, version, machine] = machineId.split("-").map(Number);
  const address = `[${host}]:${port}`;
  return (
    of === app &&
    appId === `app-${app}` &&
    serviceName === "web" &&
    region === "ams" &&
    address === addressOf(app, version as number, machine as number)
  );
}

function describe({ key, appId, region }: Candidate): string {
  return `${key} of ${appId} in ${region}`;
}
