/** The tour's cache step: a page from one region is cached in the others, and then purged. */
import { request } from "undici";
import { loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

export const CACHED_MACHINE = { id: "news-ams", workerName: "ams-worker" } as const;

/** Caches a page on the given edges, purges it through the worker host, and requests it again. */
export async function cacheAndPurge(
  platform: Platform,
  pops: readonly string[],
): Promise<{ facts: string[]; faults: string[] }> {
  const facts: string[] = [];
  const faults: string[] = [];
  const getPage = (pop: string) => get(platform.host(pop).httpPort);
  await publish(platform);
  const editionByPop = new Map<string, unknown>();
  for (const pop of pops) {
    const isHit = async (): Promise<boolean> => (await getPage(pop)).isHit;
    if (!(await eventually(isHit, () => true))) return { facts, faults: [`${pop} had no hit`] };
    const { edition, elapsedMs } = await getPage(pop);
    editionByPop.set(pop, edition);
    facts.push(`${pop}: cache hit in ${elapsedMs.toFixed(0)} ms`);
  }
  const startMs = performance.now();
  const body = { urls: [`http://${HOSTNAME}${PATH}`] };
  const response = await platform.post(CACHED_MACHINE.workerName, PURGE_PATH, body);
  const { edges } = JSON.parse(response) as { edges: { node: string; state: string }[] };
  const confirmed = edges.filter(({ state }) => state === "confirmed").map(({ node }) => node);
  const purgeMs = performance.now() - startMs;
  facts.push(`${confirmed.join(", ")} confirmed the purge within ${purgeMs.toFixed(0)} ms`);
  for (const pop of pops) {
    const { edition, elapsedMs } = await getPage(pop);
    if (edition === undefined || edition === editionByPop.get(pop))
      faults.push(`${pop} did not serve the new page after the purge`);
    else facts.push(`${pop}: new page from Amsterdam in ${elapsedMs.toFixed(0)} ms`);
  }
  return { facts, faults };
}

async function publish(platform: Platform): Promise<void> {
  const { id, workerName, place, port } = platform.machine(CACHED_MACHINE.id);
  await platform.spawnMachine(id);
  await platform.put(workerName, "/v1/apps/news", { name: "News", settings: { cache: true } });
  await platform.put(workerName, `/v1/machines/${id}`, {
    app: "news",
    region: place.region,
    state: "started",
    services: [{ name: "web", address: loopback(port) }],
  });
  await platform.put(workerName, `/v1/hostnames/${HOSTNAME}`, { app: "news" });
}

async function get(port: number): Promise<{ isHit: boolean; edition: unknown; elapsedMs: number }> {
  const startMs = performance.now();
  const url = `http://${loopback(port)}${PATH}`;
  const { headers, body } = await request(url, { headers: { host: HOSTNAME } });
  await body.dump();
  // Each cache on the way appends an entry, so the last one is this edge's.
  const isHit = /\bhit\b[^,]*$/.test(String(headers["cache-status"]));
  return { isHit, edition: headers["x-edition"], elapsedMs: performance.now() - startMs };
}

const HOSTNAME = "news.demo";
const PATH = "/front-page";
const PURGE_PATH = "/v1/apps/news/purge?timeout=60s";
