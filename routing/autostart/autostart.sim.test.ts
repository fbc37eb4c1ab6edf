import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { AutostartWorld, NO_FAULTS } from "./autostart-fixture.ts";

// Simulation tests for autostart. The simulator asserts that every stopped machine was idle and not
// needed for the app's minimum number of running machines, and that every request reaches a running
// machine.
test("with injected faults no machine is stopped while it serves requests, and afterwards all requests are served and the minimum number of machines is running", () => {
  const seen = new Set<string>();
  const seeds = roundsOf("PATINA_AUTOSTART_SEEDS", { usual: 50, full: 3_000 });
  for (let seed = 1; seed <= seeds; seed += 1) {
    const hosts = 1 + (seed % 3);
    const minimum = Math.floor(seed / 3) % hosts;
    const world = new AutostartWorld({ seed, hosts, minimum });
    expect(() => runWithFaults(world), `seed ${seed}`).not.toThrow();
    const waiting = world.edges.flatMap((edge) => edge.waiting);
    expect({ seed, waiting, running: world.running }).toEqual({
      seed,
      waiting: [],
      running: minimum,
    });
    for (const event of world.events) seen.add(event);
  }
  expect([...seen]).toEqual(
    expect.arrayContaining([
      "autostopping -> started",
      "autostopping -> autostarting",
      "autostarting -> stopped",
      "restart while autostopping",
      "restart while autostarting",
      "silentEdges",
      "silent",
      "refused",
    ]),
  );
});

test("concurrent requests at two edges start only one of three machines, and only once", () => {
  const world = new AutostartWorld({ hosts: 3, state: "stopped" });
  for (const { waiting } of world.edges) waiting.push(5_000, 5_000);
  world.run(2_000);
  expect(hooksOf(world)).toEqual(["start"]);
  expect(world.hosts.map(({ open }) => open)).toEqual([4, 0, 0]);
});

test("an idle machine keeps running and stays routable while an edge does not respond to polls", () => {
  const world = new AutostartWorld({});
  world.edges[1]!.isSilent = true;
  world.run(120_000);
  expect(new Set(world.events)).toEqual(new Set(["silentEdges"]));
  world.edges[1]!.isSilent = false;
  world.run(20_000);
  expect(world.hosts[0]!.state).toBe("stopped");
});

test.each([
  ["started -> autostopping", []],
  ["stop", ["stop", "start"]],
])("a request that arrives right after the event %s is served by the machine", (event, hooks) => {
  const world = new AutostartWorld({});
  world.run(10_000, () => world.events.includes(event));
  world.edges[0]!.waiting.push(60_000);
  world.run(10_000);
  expect(hooksOf(world)).toEqual(hooks);
  expect(world.hosts[0]).toMatchObject({ state: "started", open: 1 });
});

test.each(["start", "stop"])(
  "a state that the platform writes during the %s hook is not overwritten",
  (hook) => {
    const world = new AutostartWorld({ state: "stopped" });
    world.edges[0]!.waiting.push(0);
    world.run(10_000, () => world.events.includes(hook));
    world.publish(world.hosts[0]!, "destroyed");
    world.edges[0]!.waiting.push(0);
    world.run(10_000);
    expect(world.hosts[0]!.state).toBe("destroyed");
    expect(hooksOf(world).at(-1)).toBe(hook);
  },
);

test("a machine that fails to start is cleaned up with the stop hook and retried with exponential backoff", () => {
  const world = new AutostartWorld({ state: "stopped" });
  world.faults = { ...NO_FAULTS, hookFailure: 1 };
  world.edges[0]!.waiting.push(0);
  world.run(30_000);
  expect(hooksOf(world).join("")).toBe("startstop".repeat(5));
});

function runWithFaults(world: AutostartWorld): void {
  const { prng, edges, hosts } = world;
  world.faults = {
    loss: prng.pick([0, 0.3])!,
    datagramMs: prng.pick([5, 200, 1_500])!,
    rowMs: prng.pick([10, 500, 12_000])!,
    hookFailure: prng.pick([0, 0.3])!,
  };
  for (let step = 0; step < 40; step += 1) {
    world.run(prng.below(4_000));
    const edge = prng.pick(edges)!;
    edge.isSilent = prng.below(10) === 0;
    if (prng.below(10) === 0) world.restart(prng.pick(hosts)!);
    else if (prng.below(2) === 0) edge.waiting.push(prng.pick([0, 50, 4_000])!);
  }
  world.faults = NO_FAULTS;
  for (const edge of edges) edge.isSilent = false;
  world.run(60_000);
}

function hooksOf({ events }: AutostartWorld): string[] {
  return events.filter((event) => event === "start" || event === "stop");
}
