import { expect, onTestFinished, test, vi } from "vitest";
import type { EdgeRun } from "./driver/edge-process.ts";
import { StandbyEdge } from "./standby-edge.ts";
import type { EdgeConfig } from "./upgrade-files.ts";

test("repeated keep() calls start only one standby, and take() sends it the begin command", () => {
  const world = new World();
  expect(world.standby.take(ACTIVE, 0)).toBeNull();
  world.standby.keep(ACTIVE, 500);
  world.standby.keep(ACTIVE, 1_000);
  expect(world.events).toEqual(["start 1"]);
  const run = world.standby.take(ACTIVE, 2_000);
  expect(run).toMatchObject({ process: { pid: 1 }, startedMs: 2_000 });
  expect(world.events).toEqual(["start 1", "1: begin"]);
  expect(world.standby.take(ACTIVE, 2_000)).toBeNull();
});

test("a standby started with the config from before an upgrade is replaced and never promoted", () => {
  const world = new World();
  const [second, third] = [{ ...ACTIVE }, { ...ACTIVE }];
  world.standby.keep(ACTIVE, 0);
  world.standby.keep(second, 500);
  expect(world.events).toEqual(["start 1", "1: SIGKILL", "start 2"]);
  expect(world.standby.take(third, 1_000)).toBeNull();
  expect(world.events.slice(3)).toEqual(["2: SIGKILL"]);
});

test("repeated substitute() calls start one standby, make it serve on all sockets, and leave it ready for take()", () => {
  const world = new World();
  expect(world.standby.substitute(ACTIVE, 0)).toMatchObject({ process: { pid: 1 } });
  expect(world.standby.substitute(ACTIVE, 500)).toBeNull();
  world.standby.take(ACTIVE, 1_000);
  expect(world.events).toEqual(["start 1", "1: cover", "1: substitute", "1: begin"]);
});

test("coverAll() is sent once, and only to a standby that is covering", () => {
  const world = new World();
  world.standby.keep(ACTIVE, 0);
  world.standby.coverAll();
  world.standby.cover(ACTIVE);
  world.standby.coverAll();
  world.standby.coverAll();
  expect(world.events).toEqual(["start 1", "1: cover", "1: coverAll"]);
});

test("a standby that is serving is either promoted or drained", () => {
  const world = new World();
  expect([world.standby.cover(ACTIVE), world.standby.uncover(0)]).toEqual([null, null]);
  world.standby.keep(ACTIVE, 0);
  expect(world.standby.cover(ACTIVE)).toBe(world.runs[0]);
  expect(world.standby.cover(ACTIVE)).toBeNull();
  expect(world.standby.take(ACTIVE, 1_000)).toBe(world.runs[0]);
  world.standby.keep(ACTIVE, 2_000);
  world.standby.cover(ACTIVE);
  expect(world.standby.uncover(3_000)).toBe(world.runs[1]);
  const first = ["start 1", "1: cover", "1: begin"];
  expect(world.events).toEqual([...first, "start 2", "2: cover", "2: SIGTERM"]);
  world.standby.keep(ACTIVE, 12_999);
  expect(world.events).toHaveLength(6);
  world.standby.keep(ACTIVE, 13_000);
  expect(world.events.at(-1)).toBe("start 3");
});

test("a standby that exits unexpectedly is replaced after ten seconds", () => {
  const world = new World();
  world.standby.keep(ACTIVE, 0);
  const [first] = world.runs;
  expect(world.standby.forget(first!, 1_000)).toBe("lost");
  expect(world.standby.forget(first!, 1_000)).toBeNull();
  world.standby.keep(ACTIVE, 10_999);
  expect(world.events).toEqual(["start 1"]);
  world.standby.keep(ACTIVE, 11_000);
  expect(world.standby.take(ACTIVE, 11_000)?.process.pid).toBe(2);
});

test("a standby that loaded a build which was since overwritten is replaced and never promoted", () => {
  const world = new World();
  world.standby.keep(ACTIVE, 0);
  world.build = "new";
  expect(world.standby.cover(ACTIVE)).toBeNull();
  expect(world.standby.take(ACTIVE, 0)).toBeNull();
  world.standby.keep(ACTIVE, 0);
  expect(world.events).toEqual(["start 1", "1: SIGKILL", "start 2"]);
  expect(world.standby.take(ACTIVE, 0)).toBe(world.runs[1]);
});

test("a draining standby is killed at the drain timeout, or immediately by kill()", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const world = new World();
  const [first, second] = [0, 1].map((at) => {
    world.standby.keep(ACTIVE, at * 60_000);
    world.standby.cover(ACTIVE);
    return world.standby.uncover(at * 60_000);
  });
  const before = ["start 1", "1: cover", "1: SIGTERM", "start 2", "2: cover", "2: SIGTERM"];
  expect(world.events).toEqual(before);
  expect(world.standby.forget(first!, 0)).toBe("left");
  vi.advanceTimersByTime(DRAIN_LIMIT_MS);
  expect(world.events).toEqual([...before, "2: SIGKILL"]);
  world.standby.kill();
  expect(world.events).toEqual([...before, "2: SIGKILL", "2: SIGKILL"]);
  expect(world.standby.forget(second!, 0)).toBe("left");
});

test("close() waits for the standby to exit", async () => {
  const world = new World();
  await world.standby.close();
  world.standby.keep(ACTIVE, 0);
  let isClosed = false;
  const closing = world.standby.close().then(() => (isClosed = true));
  expect(world.events).toEqual(["start 1", "1: SIGKILL"]);
  await Promise.resolve();
  expect(isClosed).toBe(false);
  world.end();
  await closing;
});

class World {
  readonly events: string[] = [];
  readonly runs: EdgeRun[] = [];
  build = "old";
  readonly standby = new StandbyEdge({
    start: (from) => this.#start(from),
    buildOf: () => this.build,
    drainLimitMs: DRAIN_LIMIT_MS,
  });
  /** Makes the most recently started process exit. */
  end: () => void = () => undefined;

  #start(from: EdgeConfig): EdgeRun {
    const pid = this.runs.length + 1;
    this.events.push(`start ${pid}`);
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    this.end = resolve;
    const run: EdgeRun = {
      process: {
        pid,
        signal: (signal) => void this.events.push(`${pid}: ${signal}`),
        send: (order) => void this.events.push(`${pid}: ${order}`),
        notify: () => undefined,
      },
      startedMs: 0,
      startupScale: 1,
      from,
      ended,
      beats: 0,
      stallId: null,
      isReady: false,
      work: null,
      bounce: null,
    };
    this.runs.push(run);
    return run;
  }
}

const DRAIN_LIMIT_MS = 30_000;
const ACTIVE: EdgeConfig = {
  config: { listen: [], edgeEntry: "/edge.ts", stateFolder: "/state" },
  path: "/state/config.json",
};
