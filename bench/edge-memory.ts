/** Resident memory of an edge with its replica and 1,000 machines, as `patina run` starts it. */
import { request } from "undici";
import { LocalCluster, sleep, startMachine } from "./local-cluster.ts";
import type { Bench, BenchContext, Sample } from "./measure.ts";
import { residentMemory } from "./process-figures.ts";
import { treeMemoryKiB, treeOf } from "./proxy/process-tree.ts";

export const bench: Bench = {
  about: "resident memory of an edge with 1,000 machines that has answered 20,000 requests",
  figures: [
    { name: "edge process", unit: "MiB", target: { atMost: 150 } },
    { name: "with supervisor and standby process, shared pages once", unit: "MiB" },
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const cluster = await LocalCluster.create(context);
  const address = `127.0.0.1:${await startMachine(context.stack)}`;
  const services = [{ name: "web", address, protocol: "http" }];
  for (;;) {
    const edge = await cluster.start({ name: "edge", kind: "edge", bootstrap: [] });
    await edge.ready();
    for (let app = 0; app < APPS; app += 1) {
      await edge.put(`hostnames/${app}.bench`, { app: `app-${app}` });
      for (let at = 0; at < MACHINES / APPS; at += 1) {
        const machine = { app: `app-${app}`, region: "lo", state: "started", services, checks: [] };
        await edge.put(`machines/machine-${app}-${at}`, machine);
      }
    }
    await Promise.all(Array.from({ length: CLIENTS }, () => ask(edge.httpPort)));
    await sleep(REST_MS);
    const sizes = treeOf(edge.pid).map((pid) => residentMemory(pid).nowMiB);
    yield {
      "edge process": Math.max(...sizes),
      "with supervisor and standby process, shared pages once": treeMemoryKiB(edge.pid) / 1_024,
    };
    await edge.stop();
  }
}

async function ask(port: number): Promise<void> {
  for (let sent = 0; sent < REQUESTS / CLIENTS; sent += 1) {
    const headers = { host: `${sent % APPS}.bench` };
    const { statusCode, body } = await request(`http://127.0.0.1:${port}/`, { headers });
    await body.dump();
    if (statusCode !== 200) throw new Error(`a request was answered with ${statusCode}`);
  }
}

const MACHINES = 1_000;
const APPS = 200;
const REQUESTS = 20_000;
const CLIENTS = 10;
/** What the start has left is not counted, where V8 gives it back by then. */
const REST_MS = 15_000;
