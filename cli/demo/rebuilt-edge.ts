/** The tour's second edge in Amsterdam, which is stopped, wiped and started again while visitors use it. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { request } from "undici";
import { errorText } from "#base/errors.ts";
import { PLACES } from "./geography.ts";
import { DATABASE, type HostSpec, loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

export const REBUILT_POP: HostSpec = { name: "ams-pop2", kind: "edge", place: PLACES.ams };
export const PROTECTED_MACHINE = { id: "wiki-ams", workerName: "ams-worker" } as const;

export function rebuiltEdgeStep(platform: Platform) {
  return {
    title: "an edge is rebuilt, and no visitor notices",
    happens:
      "Visitors know the addresses of two edges in Amsterdam, and try ams-pop2 first. That edge is" +
      " stopped during a download, wiped and started again. The app wiki admits only an office network.",
    watch:
      "visitors use ams-pop while ams-pop2 refuses them, no visit fails, and wiki stays closed.",
    run: () => rebuildEdge(platform, [REBUILT_POP.name, "ams-pop"]),
  };
}

async function rebuildEdge(
  platform: Platform,
  pops: readonly [rebuilt: string, other: string],
): Promise<{ facts: string[]; faults: string[] }> {
  const [rebuilt, other] = pops;
  await Promise.all([publishWiki(platform, other), platform.startHost(rebuilt)]);
  const expected = [
    { hostname: platform.hostname, status: 200 },
    { hostname: WIKI, status: 403 },
  ];
  for (const pop of pops) {
    for (const { hostname, status } of expected) {
      const responds = async () => (await visit(platform, [pop], hostname)).status === status;
      if (!(await eventually(responds, () => true)))
        return { facts: [], faults: [`${pop} does not respond with ${status} for ${hostname}`] };
    }
  }
  const visitsByPop = new Map(pops.map((pop) => [pop, 0]));
  const faults = new Set<string>();
  let lastPop = "";
  const stop = new AbortController();
  const visitors = expected.map(async ({ hostname, status: wanted }) => {
    while (!stop.signal.aborted) {
      const { pop, status } = await visit(platform, pops, hostname);
      if (status !== wanted) faults.add(`a visit to ${hostname} at ${pop} ended with ${status}`);
      visitsByPop.set(pop, (visitsByPop.get(pop) ?? 0) + 1);
      lastPop = pop;
      await sleep(VISIT_PAUSE_MS);
    }
  });
  try {
    const url = `http://${loopback(platform.host(rebuilt).httpPort)}/download`;
    const { headers, body } = await request(url, { headers: { host: platform.hostname } });
    const [download] = await Promise.all([body.bytes(), platform.stopHost(rebuilt)]);
    if (download.length !== Number(headers["content-length"]))
      faults.add("the download is incomplete");
    wipe(platform.host(rebuilt).folder);
    await platform.startHost(rebuilt);
    if (
      !(await eventually(
        async () => lastPop === rebuilt,
        () => true,
      ))
    )
      faults.add(`visitors did not return to ${rebuilt}`);
  } finally {
    stop.abort();
    await Promise.all(visitors);
  }
  const visits = [...visitsByPop].map(([pop, count]) => `${count} at ${pop}`).join(", ");
  return { facts: [`visits: ${visits}`], faults: [...faults] };
}

/** The access rule comes from another host than the routes, so a first sync can receive it last. */
async function publishWiki(platform: Platform, pop: string): Promise<void> {
  const { id, workerName, port } = platform.machine(PROTECTED_MACHINE.id);
  await platform.spawnMachine(id);
  const services = [{ name: "web", address: loopback(port) }];
  await platform.put(workerName, `/v1/hostnames/${WIKI}`, { app: "wiki" });
  await platform.put(workerName, `/v1/machines/${id}`, { app: "wiki", state: "started", services });
  await platform.put(pop, "/v1/apps/wiki", { settings: { ip_allow: ["192.0.2.0/24"] } });
}

/** Tries the edges in order, as a client does with a name's addresses: only a refusal leads to the next. */
async function visit(
  platform: Platform,
  [pop = "", ...others]: readonly string[],
  hostname: string,
): Promise<{ pop: string; status: number | string }> {
  try {
    const url = `http://${loopback(platform.host(pop).httpPort)}/`;
    const { statusCode, body } = await request(url, { headers: { host: hostname }, reset: true });
    await body.dump();
    return { pop, status: statusCode };
  } catch (error) {
    const isRefused = (error as NodeJS.ErrnoException).code === "ECONNREFUSED";
    if (isRefused && others.length > 0) return await visit(platform, others, hostname);
    return { pop, status: errorText(error) };
  }
}

/** Deletes a host's databases and state, and keeps its config and certificates. */
function wipe(folder: string): void {
  for (const name of readdirSync(folder)) {
    if (name.startsWith(DATABASE) || name === "global" || name === "state")
      rmSync(join(folder, name), { recursive: true });
  }
}

const WIKI = "wiki.demo";
const VISIT_PAUSE_MS = 20;
