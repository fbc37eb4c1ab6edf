/** The tour's canary release, with the split that `patina rollout set` and `promote` write. */
import { request } from "undici";
import { loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

const WORKER = "ams-worker";
export const CANARY_MACHINES = [
  { id: "shop-v1", workerName: WORKER },
  { id: "shop-v2", workerName: WORKER },
] as const;

/** Sends a tenth of an edge's requests to a new version, and then all of them. */
export async function releaseCanary(
  platform: Platform,
  pop: string,
): Promise<{ facts: string[]; faults: string[] }> {
  const url = `http://${loopback(platform.host(pop).httpPort)}/`;
  const facts: string[] = [];
  const faults: string[] = [];
  await publish(platform);
  for (const { percent, expected } of STAGES) {
    const to = [{ version: "v2", weight: percent }, { weight: 100 - percent }];
    // The header shows that a response already comes from an edge that has this split.
    const settings = { split: { to }, response_headers: { "x-stage": String(percent) } };
    await platform.put(WORKER, "/v1/apps/shop", { name: "Shop", settings });
    const isApplied = async () => (await get(url)).stage === String(percent);
    if (!(await eventually(isApplied, () => true))) {
      return { facts, faults: [...faults, `${pop} never applied the split of ${percent}%`] };
    }
    const machines: unknown[] = [];
    while (machines.length < REQUESTS) machines.push((await get(url)).machine);
    const [stable = 0, canary = 0] = CANARY_MACHINES.map(
      ({ id }) => machines.filter((machine) => machine === id).length,
    );
    facts.push(`at ${percent}%: ${pop} -> shop-v1 (${stable}), shop-v2 (${canary})`);
    if (stable + canary < REQUESTS) faults.push(`${REQUESTS - stable - canary} requests failed`);
    if (canary < expected.min || canary > expected.max)
      faults.push(`shop-v2 got ${canary} of ${REQUESTS} requests at ${percent}%`);
  }
  return { facts, faults };
}

/** Publishes the hostname last, so that an edge that routes it already has both machines. */
async function publish(platform: Platform): Promise<void> {
  for (const { id } of CANARY_MACHINES) {
    const { place, port } = platform.machine(id);
    await platform.spawnMachine(id);
    await platform.put(WORKER, `/v1/machines/${id}`, {
      app: "shop",
      region: place.region,
      state: "started",
      version: id.slice("shop-".length),
      services: [{ name: "web", address: loopback(port) }],
    });
  }
  await platform.put(WORKER, "/v1/hostnames/shop.demo", { app: "shop" });
}

async function get(url: string): Promise<{ machine: unknown; stage: unknown }> {
  const { headers, body } = await request(url, { headers: { host: "shop.demo" } });
  await body.dump();
  return { machine: headers["x-machine"], stage: headers["x-stage"] };
}

const REQUESTS = 500;
/** The range for 10% is more than five standard deviations wide on each side. */
const STAGES = [
  { percent: 10, expected: { min: 15, max: 90 } },
  { percent: 100, expected: { min: REQUESTS, max: REQUESTS } },
];
