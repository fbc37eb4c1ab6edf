/** Measures edges without peers, on the regional databases that `three-regions.ts` leaves behind. */
import { readFileSync, rmSync } from "node:fs";
import { recordersOf } from "#proxy/usage/usage-fixture.ts";
import { allocateUsage } from "#proxy/usage/usage-layout.ts";
import { earlierTree, RELEASES } from "#tests/support/earlier-tree.ts";
import { send, until } from "#tests/support/request-fixture.ts";
import { ADMIN_HEADERS } from "../support/admin-token.ts";
import { type Host, sleep } from "../support/local-cluster.ts";
import { childrenOf } from "../support/process-figures.ts";
import { appOf, type Region } from "./platform-data.ts";
import { type Testbed, untilReady, untilStatus, WAIT_MS } from "./testbed.ts";

/** Returns the kB per second that this version and 0.4 write to disk at one deploy per second. */
export async function measureWrites(bed: Testbed, seconds: number): Promise<[number, number]> {
  const { cluster, context } = bed.options;
  const tree = await earlierTree(RELEASES["0.4"]);
  if (!tree.ok) throw new Error(tree.error);
  context.stack.defer(() => rmSync(tree.value, { recursive: true, force: true }));
  const measure = async (region: Region, code?: string): Promise<number> => {
    const spec = bed.specOf(region, region);
    // The stalls of the earlier version are not counted.
    const edge = await cluster.start(
      code === undefined ? spec : { ...spec, code, onLog: () => {} },
    );
    await untilReady(edge);
    await until(
      "the API is up",
      async () =>
        (await send(edge.apiPort, "/v1/whoami", { headers: ADMIN_HEADERS })).status === 200,
      WAIT_MS,
    );
    await untilStatus(edge, await bed.deploy(edge));
    const deployFor = async (count: number): Promise<number> => {
      for (let done = 0; done < count; done += 1)
        await Promise.all([bed.deploy(edge), sleep(1_000)]);
      return bytesWritten(edge);
    };
    // A process first saves its complete routing table.
    const before = await deployFor(seconds / 2);
    const bytes = (await deployFor(seconds)) - before;
    await edge.stop();
    return bytes / seconds / 1_000;
  };
  return await Promise.all([measure("iad"), measure("syd", tree.value)]);
}

function bytesWritten({ pid }: Host): number {
  return Number(
    /^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${childrenOf(pid)[0]}/io`, "utf8"))?.[1],
  );
}

/** Requests each app twice from an edge with many threads. Returns how many apps have another usage total. */
export async function countWithThreads(bed: Testbed, threads: number): Promise<number> {
  const { cluster } = bed.options;
  const apps = Math.min(bed.options.apps, 10_000);
  const edge = await cluster.start(bed.specOf("syd", "syd", { proxy: { threads } }));
  await untilReady(edge);
  await until(
    "the API is up",
    async () => (await send(edge.apiPort, "/v1/whoami", { headers: ADMIN_HEADERS })).status === 200,
    WAIT_MS,
  );
  bed.progress(`an edge with ${threads} threads is ready`);
  let next = 0;
  const visit = async (): Promise<void> => {
    while (next < 2 * apps) await bed.expectStatus(edge, appOf("syd", next++ % apps), 200);
  };
  await Promise.all(Array.from({ length: 8 }, visit));
  bed.progress("it has served each app twice");
  const { text } = await send(edge.apiPort, "/v1/usage?after=syd&limit=10000", {
    headers: ADMIN_HEADERS,
  });
  const { usage } = JSON.parse(text) as { usage: { requests: number }[] };
  await edge.stop();
  return apps - usage.filter(({ requests }) => requests === 2).length;
}

/** Returns the MiB of shared memory that the usage counters use once every thread has served every app. */
export function counterMemory(apps: number, threads: number): number {
  const plan = allocateUsage([...Array(threads).keys()].map(String), 2 ** 28, "");
  for (const recorder of recordersOf(plan)) {
    for (let index = 0; index < apps; index += 1) {
      const appId = appOf("ams", index);
      recorder.countRequest(recorder.slotOf(appId), 200, 1);
      recorder.countAttempt({ appId, machineId: appId }, false);
    }
  }
  const unused = Buffer.alloc(4_096);
  let bytes = 0;
  for (const owner of [plan.common, ...Object.values(plan.banks)]) {
    for (const buffer of [Buffer.from(owner.apps), Buffer.from(owner.machines)]) {
      for (let at = 0; at < buffer.length; at += unused.length)
        if (!buffer.subarray(at, at + unused.length).equals(unused)) bytes += unused.length;
    }
  }
  return bytes / 2 ** 20;
}
