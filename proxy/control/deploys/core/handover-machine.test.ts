import { describe, expect, test } from "vitest";
import {
  type Fallback,
  HandoverMachine,
  type HandoverRules,
  type Successor,
} from "./handover-machine.ts";

const COMMAND: HandoverRules = {
  startMs: 60_000,
  drainMs: 30_000,
  patienceMs: Infinity,
  isUnattended: false,
  mayRollBack: true,
};
const EDIT: HandoverRules = {
  ...COMMAND,
  startMs: Infinity,
  patienceMs: 60_000,
  isUnattended: true,
};

describe.each([
  ["a command", COMMAND],
  ["an edit", EDIT],
])("the handover of %s", (_name, rules) => {
  test("admits a late machine once it is healthy, and only then cordons and removes the old one", () => {
    expect(run(rules, { isDown: (_id, ms) => ms < 20_000 }).log).toEqual([
      "20000 admit new",
      "20500 cordon",
      "21000 remove",
    ]);
  });

  test("keeps the old machine in service while an edge lacks the new one", () => {
    const { log, machine } = run(rules, { routedMs: Infinity, untilMs: 59_000 });
    expect([log, machine.state, machine.reason]).toEqual([["0 admit new"], "publishing", "lag"]);
    expect(run(rules, { routedMs: 9_000 }).log).toContain("9000 cordon");
  });

  test("restores the old machine and withdraws the new one after a crash during the drain", () => {
    const { log, machine } = run(rules, { drainedMs: 5_000, isDown: (_id, ms) => ms >= 5_000 });
    expect(log.slice(2)).toEqual(["5500 restore", "5500 withdraw"]);
    expect(machine).toMatchObject({ state: "failed", failure: expect.stringContaining("drain") });
  });

  test("withdraws a machine that crashes before the cordon", () => {
    const { log } = run(rules, { routedMs: 2_000, isDown: (_id, ms) => ms >= 2_000 });
    expect(log).toEqual(["0 admit new", "2500 withdraw"]);
  });

  test("tolerates one failed probe, but does not finish during it", () => {
    const { log } = run(rules, { drainedMs: 5_000, isDown: (_id, ms) => ms === 5_000 });
    expect(log.slice(2)).toEqual(["5250 remove"]);
  });

  test.each([
    ["as the drain ends", 3_000, 18_250],
    ["during a long drain", Infinity, 20_500],
  ])("rolls back a running machine that fails its check %s", (_name, drainedMs, atMs) => {
    const { log } = run(rules, { drainedMs, isSick: (ms) => ms >= 3_000 });
    expect(log.slice(2)).toEqual([`${atMs} restore`, `${atMs} withdraw`]);
  });

  test("keeps the old machine until a busy one passes its check again", () => {
    const { log } = run(rules, { drainedMs: 3_000, isSick: (ms) => ms >= 2_000 && ms < 14_000 });
    expect(log.slice(2)).toEqual(["14000 remove"]);
  });

  test.each<[string, World, number]>([
    ["has crashed", { isDown: () => true }, 500],
    ["fails its check", { isSick: () => true }, 15_000],
  ])("rolls back an earlier handover whose new machine %s", (_name, world, atMs) => {
    const next = [{ ...successor("new"), isAdmitted: true, isResumed: true }];
    const { log } = run(rules, { ...world, next, fallback: "cordoned" });
    expect(log).toEqual([`${atMs} restore`, `${atMs} withdraw`]);
  });

  test("restores a cordoned machine while nothing else serves, and still awaits the new one", () => {
    const { log } = run(rules, { fallback: "cordoned", isDown: (_id, ms) => ms < 9_000 });
    expect(log.slice(0, 3)).toEqual(["500 restore", "9000 admit new", "9500 cordon"]);
  });

  test("does not restore an old machine that cannot serve", () => {
    const world = { drainedMs: Infinity, fallback: "none", untilMs: 9_000 } as const;
    const { log, machine } = run(rules, { ...world, isDown: (_id, ms) => ms >= 5_000 });
    expect([log.slice(2), machine.failure]).toEqual([[], expect.stringContaining("down")]);
  });

  test("succeeds at the drain's limit if only streams remain", () => {
    const { log, machine } = run(rules, { drainedMs: Infinity, streams: 2 });
    expect([log.at(-1), machine.state, machine.streams]).toEqual(["30750 remove", "done", 2]);
  });
});

test("a command that times out before the drain withdraws the new machine", () => {
  const { log, machine } = run(COMMAND, { routedMs: Infinity });
  expect([log.at(-1), machine.failure]).toEqual(["60000 withdraw", "timed out after 60s: lag"]);
});

test("a request that outlasts the drain fails a command, but does not keep an edit's old machine", () => {
  const { log, machine } = run(COMMAND, { drainedMs: Infinity });
  expect([log.at(-1), machine.state]).toEqual(["500 cordon", "failed"]);
  expect(run(EDIT, { drainedMs: Infinity }).log.at(-1)).toBe("30750 remove");
});

test.each([
  ["before the drain", { routedMs: Infinity }, ["withdraw"]],
  ["during the drain", { drainedMs: Infinity }, []],
  [
    "while the new machine is failing",
    { drainedMs: Infinity, isDown: (_id: string, ms: number) => ms >= 1_750 },
    ["restore", "withdraw"],
  ],
])("an interruption %s leaves one version in service", (_name, world, kinds) => {
  const { machine } = run(COMMAND, { ...world, untilMs: 2_000 });
  expect(machine.abort("interrupted", "cordoned", 2_000).map(({ kind }) => kind)).toEqual(kinds);
});

test("an edit that may not roll back reports a crash, and finishes its drain", () => {
  const world = { drainedMs: 9_000, isDown: (_id: string, ms: number) => ms >= 5_000 };
  const { log, machine } = run({ ...EDIT, mayRollBack: false }, world);
  expect([log.slice(2), machine.failure]).toEqual([["9000 remove"], expect.any(String)]);
});

test("an edit withholds an unhealthy machine only while an old one serves", () => {
  const world = { isDown: () => true, untilMs: 600_000 };
  expect(run(EDIT, world).log).toEqual([]);
  expect(run(EDIT, { ...world, fallback: "none" }).log).toEqual(["500 admit new"]);
});

test("an edit waits a minute for all new machines, and then for one of each service", () => {
  const isDown = (id: string): boolean => id === "late";
  const next = [successor("new"), successor("late")];
  expect(run(EDIT, { next, isDown }).log).toContain("60250 cordon");
  const other = [successor("new"), { ...successor("late"), services: ["api"] }];
  const { machine } = run(EDIT, { next: other, services: ["web", "api"], isDown });
  expect(machine.state).toBe("starting");
});

test("an exclusive handover cordons the old machine as soon as the new one is healthy", () => {
  expect(run({ ...EDIT, isExclusive: true }, { routedMs: Infinity }).log).toContain("250 cordon");
});

interface World {
  readonly next?: readonly Successor[];
  readonly services?: readonly string[];
  readonly isDown?: (id: string, nowMs: number) => boolean;
  /** Whether the new machines fail their checks although they are running. */
  readonly isSick?: (nowMs: number) => boolean;
  /** The state of the old machines at the start. */
  readonly fallback?: Fallback;
  /** The times from which the edges confirm. */
  readonly routedMs?: number;
  readonly drainedMs?: number;
  readonly streams?: number;
  readonly untilMs?: number;
}

/** Observes a world every 250 ms of virtual time, and logs the actions. */
function run(rules: HandoverRules, world: World) {
  const { next = [successor("new")], services = ["web"] } = world;
  let { fallback = "serving" } = world;
  const { routedMs = 0, drainedMs = 0, streams = 0, untilMs = 120_000 } = world;
  const machine = new HandoverMachine({ next, services }, rules, 0);
  const log: string[] = [];
  for (let nowMs = 0; nowMs < untilMs; nowMs += 250) {
    const down = machine.watched.filter(({ id }) => world.isDown?.(id, nowMs));
    const sick = machine.isCheckDue && world.isSick?.(nowMs) ? machine.watched : [];
    const problems = new Map([...sick, ...down].map(({ id }) => [id, "down"]));
    const isDraining = machine.state === "draining";
    const isConfirmed = nowMs >= (isDraining ? drainedMs : routedMs);
    const edges = { reason: isConfirmed ? null : "lag", streams: isDraining ? streams : 0 };
    const isRunning = down.length === 0;
    for (const action of machine.observe({ edges, problems, isRunning, fallback }, nowMs)) {
      log.push([nowMs, ...Object.values(action)].join(" "));
      if (action.kind === "cordon" && fallback === "serving") fallback = "cordoned";
      if (action.kind === "restore") fallback = "serving";
    }
  }
  return { log, machine };
}

function successor(id: string): Successor {
  return { id, services: ["web"], isNew: true, isAdmitted: false };
}
