/** Sends each request of a scenario when it is due, whatever happened to earlier requests. */
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { poll } from "#tests/support/request-fixture.ts";
import type { Arrival } from "./arrivals.ts";
import type { EdgeClient } from "./edge-client.ts";
import type { Scenario } from "./scenario.ts";
import type { Outcome } from "./scoring.ts";

/** Waits until every edge serves the app, and opens the idle WebSockets. */
export async function connectClients(
  scenario: Scenario,
  clients: readonly EdgeClient[],
): Promise<void> {
  const endpoint = scenario.endpoints[0]!;
  // A probe is an ordinary request, because a proxy may learn from its latency.
  const probe = { endpoint, serviceMs: endpoint.meanMs };
  for (const client of clients) {
    let failure: string | null = null;
    const isServed = async () => (failure = (await client.send(probe)).failure) === null;
    if (!(await poll(isServed, { limitMs: 30_000, pauseMs: 100 })))
      throw new Error(`an edge does not serve ${scenario.name}: ${String(failure)}`);
  }
  for (let index = 0; index < scenario.idleWebSockets; index += 1)
    await clients[index % clients.length]!.openWebSocket();
}

/** Returns each proxy's outcomes of the requests after the warm-up. `startAtMs` is a monotonic time. */
export async function play(
  arrivals: readonly Arrival[],
  clientsByProxy: readonly (readonly EdgeClient[])[],
  startAtMs: number,
): Promise<Outcome[][]> {
  const proxies = clientsByProxy.map((clients) => ({
    clients,
    outcomes: [] as Promise<Outcome>[],
  }));
  const order = [...proxies];
  let wokeAtMs = 0;
  for (const arrival of arrivals) {
    const dueAtMs = startAtMs + arrival.atMs;
    // Send all overdue requests together. One per event-loop iteration might never catch up.
    if (dueAtMs > wokeAtMs) {
      await sleepUntil(dueAtMs);
      wokeAtMs = performance.now();
    }
    for (const { clients, outcomes } of order) {
      const outcome = measure(arrival, clients[arrival.edge]!, dueAtMs);
      if (arrival.isMeasured) outcomes.push(outcome);
    }
    // Rotate the order, so that no proxy always receives its request last.
    order.push(order.shift()!);
  }
  return await Promise.all(proxies.map(({ outcomes }) => Promise.all(outcomes)));
}

export async function sleepUntil(atMs: number): Promise<void> {
  const waitMs = atMs - performance.now();
  // A generator that is late must still read responses, or each request would need a new connection.
  await (waitMs > 0 ? sleep(Math.ceil(waitMs)) : setImmediate());
}

async function measure(arrival: Arrival, client: EdgeClient, dueAtMs: number): Promise<Outcome> {
  const endpoint = arrival.endpoint.name;
  const latenessMs = performance.now() - dueAtMs;
  const reply = await client.send(arrival);
  if (reply.failure !== null) return { endpoint, latenessMs, failure: reply.failure };
  return {
    endpoint,
    latenessMs,
    failure: null,
    machine: reply.machine,
    latencyMs: reply.headAtMs - dueAtMs,
  };
}
