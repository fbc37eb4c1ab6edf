import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { drawArrivals } from "./arrivals.ts";
import { MachineModel } from "./machine-model.ts";
import { SCENARIOS } from "./scenarios.ts";

test.each([
  [
    "queues requests while its workers are busy",
    "sizes",
    "b",
    0,
    ["200 100", "200 100", "200 200"],
  ],
  ["has no fault before the event", "slow", "a", 0, ["200 100"]],
  ["slows down at the event", "slow", "a", 20_000, ["200 500"]],
  ["fails without a delay", "fail-429", "a", 20_000, ["429 0"]],
  ["never responds while it hangs", "hang", "a", 20_000, ["none"]],
  ["warms up gradually", "cold", "c", 25_000, ["200 200"]],
  ["waits for a slow database", "database", "x", 20_000, ["200 400"]],
  ["fails while the database is down", "database", "x", 50_000, ["500 100"]],
  [
    "sheds requests beyond its workers",
    "shed",
    "a",
    0,
    [...Array<string>(8).fill("200 100"), "503 0"],
  ],
])("a modelled machine %s", (_, name, machine, atMs, expected) => {
  const scenario = SCENARIOS.find((one) => one.name === name)!;
  const spec = scenario.machines.find((one) => one.name === machine)!;
  const clock = new EventQueue();
  const model = new MachineModel(spec, scenario, clock);
  const responses = expected.map(() => "none");
  clock.runUntil(atMs);
  for (const index of responses.keys()) {
    model.receive(
      { endpoint: scenario.endpoints[0]!, serviceMs: 100 },
      {
        head: (status) => (responses[index] = String(status)),
        end: () => (responses[index] += ` ${clock.nowMs - atMs}`),
      },
    );
  }
  clock.runUntil(atMs + 60_000);
  expect(responses).toEqual(expected);
});

test.each([
  ["zones", 0.6],
  ["sizes", 0.6],
  ["spike", 1.5],
  ["spike-bypass", 1.5],
])("the arrivals of %s load the local workers by a factor of %d", (name, load) => {
  const scenario = SCENARIOS.find((one) => one.name === name)!;
  const workMs = drawArrivals(scenario, createPrng(1))
    .filter((one) => one.isMeasured && one.atMs < 50_000 && !one.endpoint.shouldBypassQueue)
    .reduce((sum, { serviceMs }) => sum + serviceMs, 0);
  const workers = scenario.machines
    .filter(({ region }) => region === "local")
    .reduce((sum, machine) => sum + machine.workers, 0);
  expect(workMs / (workers * 30_000) / load).toBeCloseTo(1, 1);
});
