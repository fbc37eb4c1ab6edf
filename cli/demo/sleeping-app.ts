/**
 * The tour's scale-to-zero app. Its host's agent starts and stops the machine through webhooks that
 * the demo serves.
 */
import { once } from "node:events";
import { createServer } from "node:http";
import { request } from "undici";
import { errorText } from "#base/errors.ts";
import { loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

export const SLEEPING_MACHINE = { id: "nap-ams", workerName: "ams-worker" } as const;

/** Wakes the machine with a request to an edge, then waits until it is stopped for being idle. */
export async function wakeAndSleep(
  platform: Platform,
  pop: string,
): Promise<{ facts: string[]; faults: string[] }> {
  const { id, workerName } = SLEEPING_MACHINE;
  const calls: string[] = [];
  const faults: string[] = [];
  await using hooks = createServer(({ url = "" }, response) => {
    calls.push(url);
    void (url === "/start" ? platform.spawnMachine(id) : platform.killMachine(id))
      .catch((error: unknown) => {
        response.statusCode = 500;
        faults.push(errorText(error));
      })
      .finally(() => response.end());
  });
  await once(hooks.listen(platform.host(workerName).hookPort, "127.0.0.1"), "listening");
  await publish(platform);
  let sentMs = 0;
  const isAnswered = async (): Promise<boolean> => {
    sentMs = performance.now();
    const url = `http://${loopback(platform.host(pop).httpPort)}/`;
    const { headers, body } = await request(url, { headers: { host: "nap.demo" } });
    await body.dump();
    return headers["x-machine"] === id;
  };
  // Requests fail until the app has replicated to the edge. The request that starts the machine
  // must succeed.
  if (!(await eventually(isAnswered, () => calls.length === 0))) {
    return { facts: [], faults: [...faults, `${pop} did not return a response from ${id}`] };
  }
  const answeredMs = performance.now();
  const isStopped = async () => platform.hasLogged(workerName, "machine-stopped");
  await eventually(isStopped, () => faults.length === 0);
  if (calls.join() !== "/start,/stop")
    faults.push(`unexpected webhook calls from ${workerName}: ${calls.join(", ")}`);
  const facts = [
    `${pop} -> ${id}, which started and responded in ${(answeredMs - sentMs).toFixed(0)} ms`,
    `the idle machine was stopped ${(performance.now() - answeredMs).toFixed(0)} ms later`,
  ];
  return { facts, faults };
}

async function publish(platform: Platform): Promise<void> {
  const { id, workerName, place, port } = platform.machine(SLEEPING_MACHINE.id);
  const settings = { auto_start_machines: true, auto_stop_after_ms: "2s" };
  await platform.put(workerName, "/v1/apps/nap", { name: "Nap", settings });
  await platform.put(workerName, "/v1/hostnames/nap.demo", { app: "nap" });
  await platform.put(workerName, `/v1/machines/${id}`, {
    app: "nap",
    region: place.region,
    state: "stopped",
    services: [{ name: "web", address: loopback(port) }],
  });
}
