import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Upgrade, type UpgradeInput, type UpgradeOutput } from "./upgrade.ts";

const STEP_MS = 30_000;

test("the new process loads, the old one hands over, the new one takes over, the old one drains", () => {
  const world = new World();
  expect(world.run(begin())).toEqual([{ kind: "spawn" }]);
  expect(world.run({ kind: "loaded" })).toEqual([{ kind: "tellEdge", command: "handOver" }]);
  expect(world.run({ kind: "handedOver" })).toEqual([
    { kind: "tellCandidate", command: "takeOver" },
  ]);
  expect(world.run({ kind: "ready" })).toEqual([{ kind: "promote", isReady: true }]);
  expect(world.run(begin())).toEqual([{ kind: "spawn" }]);
});

test.each([
  ["starting", [begin()], []],
  ["handingOver", [begin(), { kind: "loaded" }], [{ kind: "tellEdge", command: "resume" }]],
  [
    "takingOver",
    [begin(), { kind: "loaded" }, { kind: "handedOver" }],
    [{ kind: "tellEdge", command: "resume" }],
  ],
] as const)(
  "the old process keeps serving if the new one exits while %s",
  (step, way, expected) => {
    const world = new World();
    world.run(...way);
    const failure = { step, cause: "exited", code: 4, signal: null };
    expect(world.run({ kind: "candidateExited", code: 4, signal: null })).toEqual([
      ...expected,
      { kind: "rolledBack", failure },
    ]);
    expect(world.upgrade.deadlineMs()).toBe(Infinity);
  },
);

test.each([
  ["starting", [begin()]],
  ["handingOver", [begin(), { kind: "loaded" }]],
  ["takingOver", [begin(), { kind: "loaded" }, { kind: "handedOver" }]],
] as const)(
  "a timeout while %s kills the new process and rolls back after it exits",
  (step, way) => {
    const world = new World();
    world.run(...way);
    world.nowMs += STEP_MS - 1;
    expect(world.run({ kind: "tick" })).toEqual([]);
    world.nowMs += 1;
    expect(world.run({ kind: "tick" })).toEqual([
      { kind: "signal", to: "candidate", signal: "SIGKILL" },
    ]);
    // These are ignored, because the database is not free until the process has exited.
    expect(world.run({ kind: "loaded" }, { kind: "handedOver" }, { kind: "ready" })).toEqual([]);
    const failure = { step, cause: "tooLate", code: null, signal: "SIGKILL" };
    const resume = step === "starting" ? [] : [{ kind: "tellEdge", command: "resume" }];
    expect(world.run(KILLED)).toEqual([...resume, { kind: "rolledBack", failure }]);
  },
);

test.each([
  ["starting", [begin()], 2 * STEP_MS - 1],
  ["handingOver", [begin(), { kind: "loaded" }], STEP_MS],
  ["takingOver", [begin(), { kind: "loaded" }, { kind: "handedOver" }], 2 * STEP_MS - 1],
] as const)(
  "the new process's progress while %s restarts only its own steps' timeout",
  (_step, way, dueMs) => {
    const world = new World();
    const startMs = world.nowMs;
    world.run(...way);
    world.nowMs += STEP_MS - 1;
    expect(world.run({ kind: "progressed" })).toEqual([]);
    expect(world.upgrade.deadlineMs()).toBe(startMs + dueMs);
  },
);

test.each([
  ["starting", [begin()], true],
  ["handingOver", [begin(), { kind: "loaded" }], true],
  ["takingOver", [begin(), { kind: "loaded" }, { kind: "handedOver" }], false],
] as const)(
  "the new process is promoted immediately if the old one exits while %s",
  (_step, way, isLogged) => {
    const world = new World();
    world.run(...way);
    expect(world.run({ kind: "edgeExited" })).toEqual([
      { kind: "promote", isReady: false },
      ...(isLogged ? [{ kind: "tellCandidate", command: "takeOver" }] : []),
    ]);
  },
);

test("an upgrade's limit scale multiplies the timeout of every step", () => {
  const world = new World();
  const steps = [{ kind: "loaded" }, { kind: "handedOver" }] as const;
  for (const input of [{ kind: "begin", isEdgeReady: true, limitScale: 4 } as const, ...steps]) {
    world.run(input);
    expect(world.upgrade.deadlineMs()).toBe(world.nowMs + 4 * STEP_MS);
  }
});

test("the upgrade fails with edgeLost if the old process exits while the new one is being killed", () => {
  const world = new World();
  world.run(begin(), { kind: "loaded" });
  world.nowMs += STEP_MS;
  world.run({ kind: "tick" });
  expect(world.run({ kind: "edgeExited" })).toEqual([]);
  expect(world.run(begin())).toEqual([{ kind: "refused", reason: "underWay" }]);
  expect(world.run(KILLED)).toMatchObject([
    { kind: "rolledBack", failure: { cause: "edgeLost", step: "handingOver" } },
  ]);
});

test("an upgrade is rejected if the edge is not ready, another is in progress, or the supervisor is stopping", () => {
  const world = new World();
  expect(world.run({ kind: "begin", isEdgeReady: false })).toEqual([
    { kind: "refused", reason: "edgeNotReady" },
  ]);
  world.run(begin());
  expect(world.run(begin())).toEqual([{ kind: "refused", reason: "underWay" }]);
  world.run({ kind: "candidateExited", code: 1, signal: null }, { kind: "stop" });
  expect(world.run(begin())).toEqual([{ kind: "refused", reason: "stopping" }]);
});

test("a stop kills the new process before the takeover, and drains it during the takeover", () => {
  const early = new World();
  early.run(begin(), { kind: "loaded" });
  expect(early.run({ kind: "stop" })).toEqual([
    { kind: "signal", to: "candidate", signal: "SIGKILL" },
  ]);
  expect(early.run({ kind: "edgeExited" }, KILLED)).toEqual([]);

  const late = new World();
  late.run(begin(), { kind: "loaded" }, { kind: "handedOver" });
  expect(late.run({ kind: "stop" })).toEqual([
    { kind: "signal", to: "candidate", signal: "SIGTERM" },
  ]);
  late.nowMs += DRAIN_MS;
  expect(late.run({ kind: "tick" })).toEqual([
    { kind: "signal", to: "candidate", signal: "SIGKILL" },
  ]);
});

test("one process always serves and at most one owns the database, for any order of events", async () => {
  const input = fc.constantFrom<UpgradeInput["kind"]>(
    "begin",
    "loaded",
    "progressed",
    "handedOver",
    "ready",
    "candidateExited",
    "edgeExited",
    "stop",
    "tick",
  );
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(input, fc.integer({ min: 0, max: STEP_MS })), { size: "+1" }),
      (events) => {
        const model = new Model();
        for (const [kind, waitMs] of events) model.meet(kind, waitMs);
        model.settle();
      },
    ),
    { numRuns: 3000 },
  );
});

/**
 * Models which processes run, which serve and which owns the database. It skips impossible events,
 * such as `loaded` from a process that has exited.
 */
class Model {
  readonly #world = new World();
  #edge: Edge | null = { hasDatabase: true };
  #candidate: (Edge & { isLogged: boolean; isLoaded: boolean; isKilled: boolean }) | null = null;
  #asked: "handOver" | "resume" | null = null;
  #isStopping = false;

  meet(kind: UpgradeInput["kind"], waitMs: number): void {
    this.#world.nowMs += waitMs;
    const candidate = this.#candidate;
    switch (kind) {
      case "begin":
        return this.#take({ kind, isEdgeReady: this.#edge !== null });
      case "loaded":
        if (candidate === null || candidate.isLoaded || candidate.isKilled) return;
        candidate.isLoaded = true;
        return this.#take({ kind });
      case "handedOver":
        if (this.#edge === null || this.#asked !== "handOver") return;
        this.#asked = null;
        this.#edge.hasDatabase = false;
        return this.#take({ kind });
      case "ready":
        if (candidate?.isLogged !== true || candidate.hasDatabase || candidate.isKilled) return;
        candidate.hasDatabase = true;
        return this.#take({ kind });
      case "candidateExited":
        if (candidate === null) return;
        this.#candidate = null;
        return this.#take({ kind, code: 1, signal: null });
      case "edgeExited":
        if (this.#edge === null) return;
        this.#edge = null;
        this.#asked = null;
        this.#take({ kind });
        // If the edge exits and no new process replaces it, it is restarted as after any crash.
        if (!this.#isStopping) this.#edge ??= { hasDatabase: true };
        return;
      case "stop":
        this.#isStopping = true;
        return this.#take({ kind });
      case "progressed":
      case "tick":
        return this.#take({ kind });
    }
  }

  /**
   * Runs the upgrade to completion, and checks that no timer is pending and that the edge owns the
   * database.
   */
  settle(): void {
    for (let round = 0; round < 3; round++) {
      this.meet("tick", STEP_MS + DRAIN_MS);
      this.meet("candidateExited", 0);
      this.meet("handedOver", 0);
    }
    expect(this.#world.upgrade.deadlineMs()).toBe(Infinity);
    if (this.#isStopping) return;
    expect(this.#edge).not.toBeNull();
    expect(this.#edge?.hasDatabase === true || this.#asked === "resume").toBe(true);
    expect(this.#world.run(begin())).toEqual([{ kind: "spawn" }]);
  }

  #take(input: UpgradeInput): void {
    for (const output of this.#world.run(input)) this.#perform(output);
    if (this.#isStopping) return;
    const owners = [this.#edge, this.#candidate].filter((one) => one?.hasDatabase === true);
    expect(owners.length).toBeLessThanOrEqual(1);
  }

  #perform(output: UpgradeOutput): void {
    switch (output.kind) {
      case "spawn":
        expect(this.#candidate).toBeNull();
        this.#candidate = { hasDatabase: false, isLogged: false, isLoaded: false, isKilled: false };
        return;
      case "tellEdge":
        expect(this.#edge).not.toBeNull();
        if (output.command === "resume") {
          // No other process may own the database at this point.
          expect(this.#asked === "handOver" || this.#edge?.hasDatabase === false).toBe(true);
          if (this.#edge) this.#edge.hasDatabase = true;
        }
        this.#asked = output.command;
        return;
      case "tellCandidate": {
        expect(this.#edge?.hasDatabase ?? false).toBe(false);
        if (this.#candidate) this.#candidate.isLogged = true;
        else this.#edge = { hasDatabase: true };
        return;
      }
      case "promote":
        expect(this.#candidate).not.toBeNull();
        expect(output.isReady).toBe(this.#candidate?.hasDatabase);
        // A new process that has received `takeOver` opens the database. If it has not, `takeOver`
        // must be the next output.
        this.#edge = { hasDatabase: this.#candidate?.isLogged === true };
        this.#candidate = null;
        return;
      case "signal":
        expect(this.#candidate).not.toBeNull();
        if (this.#candidate) this.#candidate.isKilled = true;
        return;
      case "rolledBack":
      case "refused":
        return;
    }
  }
}

interface Edge {
  hasDatabase: boolean;
}

class World {
  readonly upgrade = new Upgrade({ stepLimitMs: STEP_MS, drainLimitMs: DRAIN_MS });
  nowMs = 1000;

  run(...inputs: readonly UpgradeInput[]): readonly UpgradeOutput[] {
    for (const input of inputs) this.upgrade.handle(input, this.nowMs);
    return this.upgrade.drain();
  }
}

function begin(): UpgradeInput {
  return { kind: "begin", isEdgeReady: true };
}

const KILLED: UpgradeInput = { kind: "candidateExited", code: null, signal: "SIGKILL" };
const DRAIN_MS = 60_000;
