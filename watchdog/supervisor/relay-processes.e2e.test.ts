import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { until } from "#tests/support/request-fixture.ts";
import type { RelayNotice } from "../relay-messages.ts";
import { RelayProcesses } from "./relay-processes.ts";
import type { EdgeConfig } from "./upgrade-files.ts";

test("a relay that crashes is replaced, and raises an alert", async () => {
  const { active, raise } = setUp();
  process.kill(await active.pidOf(["active.json"]), "SIGKILL");
  await until("two relays have started", () => active.pids().length === 2);
  expect(raise).toHaveBeenCalledExactlyOnceWith(expect.objectContaining({ kind: "loop-crashed" }));
});

test("the relay of an upgrade talks only to the new edge process, and is retired after a rollback", async () => {
  const { relays, edges, active } = setUp();
  const candidate = (edges.candidate = new Edge());
  relays.prepare(configOf("next.json"));
  const pid = await candidate.pidOf(["next.json", "upgrade"]);
  relays.forward(active, "old");
  relays.forward(candidate, "new");
  const echo = (body: string) => ({ kind: "forward", body });
  await until("the new relay responds", () => candidate.bodiesOf(pid).length > 1);
  expect(candidate.bodiesOf(pid).slice(1)).toEqual([echo("new")]);
  expect(active.pids()).not.toContain(pid);
  expect(candidate.notices.every((one) => one.isOwn === (one.pid === pid))).toBe(true);

  relays.rollBack(configOf("active.json"));
  edges.candidate = undefined;
  expect(await active.pidOf({ kind: "retire", deadlineMs: HOUR_MS })).toBe(pid);
});

test("an upgrade beyond the bound on draining relays stops only the oldest", async () => {
  const { relays, edges, active, events } = setUp();
  const oldest = await active.pidOf(["active.json"]);
  edges.candidate = active;
  for (const path of ["second.json", "third.json"]) {
    relays.prepare(configOf(path));
    await active.pidOf([path, "upgrade"]);
    relays.promote(configOf(path));
  }
  const exited = () =>
    new Set(active.notices.flatMap(({ kind, pid }) => (kind === "exited" ? pid : [])));
  await until("a relay has exited", () => exited().size > 0);
  expect(exited()).toEqual(new Set([oldest]));
  expect(events).toEqual(["relay-evicted"]);
});

class Edge {
  readonly notices: RelayNotice[] = [];

  notify(notice: RelayNotice): void {
    this.notices.push(notice);
  }

  pids(): number[] {
    return [...new Set(this.notices.map(({ pid }) => pid))];
  }

  bodiesOf(pid: number): unknown[] {
    return this.notices.flatMap((one) =>
      one.pid === pid && one.kind === "forward" ? [one.body] : [],
    );
  }

  /** Waits for a message, and returns the PID of the relay that has sent it. */
  async pidOf(body: unknown): Promise<number> {
    const text = JSON.stringify(body);
    const find = () =>
      this.pids().find((pid) => this.bodiesOf(pid).some((one) => JSON.stringify(one) === text));
    await until(`a relay sends ${text}`, () => find() !== undefined, 30_000);
    return find()!;
  }
}

function setUp() {
  const active = new Edge();
  const edges: { active: Edge; candidate: Edge | undefined } = { active, candidate: undefined };
  const events: string[] = [];
  const write = (line: string): void => void events.push(JSON.parse(line).event);
  const raise = vi.fn();
  const relays = new RelayProcesses({
    activeConfig: configOf("active.json"),
    log: createLogger({ level: "warn", nowMs: () => 0, write }),
    alerts: { raise },
    logReader: undefined,
    startupScale: () => 1,
    edges: () => edges,
  });
  relays.start();
  onTestFinished(() => relays.close());
  return { relays, edges, active, events, raise };
}

function configOf(path: string): EdgeConfig {
  const relay = {
    entry: fileURLToPath(new URL("./fixtures/tiny-relay.ts", import.meta.url)),
    nodeFlags: [],
    env: {},
    stallLimitMs: HOUR_MS,
    retireLimitMs: HOUR_MS,
    stopLimitMs: HOUR_MS,
  };
  const config = { listen: [], edgeEntry: "", stateFolder: "", relay, drainingMax: 1 };
  return { path, config: { ...config, bootSilenceLimitMs: HOUR_MS } };
}

const HOUR_MS = 3_600_000;
