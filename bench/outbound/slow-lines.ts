/** Measures an outbound-only host and a forwarded port on the same slow line. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { Pool } from "undici";
import { timeRequest } from "../relay/lab-tools.ts";
import { percentile } from "../support/measure.ts";

/** The prefix of an app's name. `direct` apps use the forwarded port. */
export type Path = "relayed" | "direct";

const DOWNLOADS = 20;
const TICK_MS = 250;
const TICKS = 80;
/** TCP can stay silent for twice as long as the outage. */
const RECOVERY_MS = 45_000;

/** Starts the downloads within ten seconds, and requests four pages per second of another app for twenty. */
export async function loadLine(pool: Pool, path: Path) {
  const downloads: Download[] = [];
  const pages: Promise<number>[] = [];
  const startMs = performance.now();
  for (let tick = 0; tick < TICKS; tick += 1, await sleep(TICK_MS)) {
    if (tick % 2 === 0 && downloads.length < DOWNLOADS) downloads.push(new Download(pool, path));
    pages.push(timeRequest(pool, `${path}-pages`).catch(() => Infinity));
  }
  const rate = downloads.reduce((sum, { bytes }) => sum + bytes, 0) / (performance.now() - startMs);
  const latencies = await Promise.all(pages);
  const failures =
    latencies.filter((ms) => ms === Infinity).length +
    downloads.filter(({ hasFailed }) => hasFailed).length;
  for (const download of downloads) download.stop();
  // The packets in transit would delay the next measurement.
  await sleep(2_000);
  return { failures, rate, pageMs: percentile(latencies, 0.5) };
}

/** Opens a download and a tunnel. The result counts those that do not continue after an outage. */
export async function openConnections(pool: Pool, path: Path): Promise<() => Promise<number>> {
  const download = new Download(pool, path);
  const headers = { host: `${path}-pages.test` };
  const { socket } = await pool.upgrade({ path: "/", protocol: "echo", headers });
  const closed = new Promise((resolve) => socket.on("error", resolve).on("close", resolve));
  return async () => {
    const before = download.bytes;
    const signal = AbortSignal.timeout(RECOVERY_MS);
    socket.write("?");
    const echo = once(socket, "data", { signal }).then(Boolean, () => false);
    const isEchoed = await Promise.race([echo, closed.then(() => false)]);
    while (download.bytes === before && !download.hasFailed && !signal.aborted) await sleep(100);
    const isContinued = download.bytes > before && !download.hasFailed;
    socket.destroy();
    download.stop();
    return Number(!isEchoed) + Number(!isContinued);
  };
}

class Download {
  bytes = 0;
  hasFailed = false;
  readonly #stopping = new AbortController();

  constructor(pool: Pool, path: Path) {
    const fail = (): void => void (this.hasFailed = true);
    // The body is endless, so its end is a failure too.
    this.#run(pool, `${path}-files.test`).then(fail, fail);
  }

  stop(): void {
    this.#stopping.abort();
  }

  async #run(pool: Pool, host: string): Promise<void> {
    const { signal } = this.#stopping;
    const request = { method: "GET", path: "/endless", headers: { host }, signal };
    for await (const chunk of (await pool.request(request)).body)
      this.bytes += (chunk as Buffer).length;
  }
}
