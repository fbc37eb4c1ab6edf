import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { AutostartClient } from "./autostart-client.ts";
import { AutostartHost, type HostInput, type Task, type TaskResult } from "./autostart-host.ts";

test("a wake request restarts a machine that has exited while marked as started, using two writes", () => {
  const host = new TestHost({ m: "started" });
  host.nowMs = 3_600_000;
  host.wake("m");
  host.finish("m", "failed");
  host.finish("m", "ok");
  expect(host.events.join(" ")).toBe("starting probe exited autostarting start started ready");
});

test.each([
  ["ok", 1_000, "ready"],
  ["ok", 3_600_000, "refused"],
  ["partial", 10_000, "starting"],
  ["partial", 3_600_000, "refused"],
  ["failed", 1_000, "starting"],
] as const)(
  "probe result %s at %i ms after the platform started the machine is answered with %s and writes no row",
  (result, nowMs, answer) => {
    const host = new TestHost({ m: "started" });
    host.nowMs = nowMs;
    host.wake("m");
    host.finish("m", result);
    host.wake("m");
    expect(host.events.slice(0, 3)).toEqual(["starting", "probe", answer]);
    expect(host.events.slice(3)).toEqual([answer === "refused" ? "refused" : "starting"]);
  },
);

test("a machine that the platform started and that is slow to listen is started again (a repeat-start task)", () => {
  const host = new TestHost({ m: "started" });
  host.nowMs = 5_000;
  host.wake("m");
  host.finish("m", "failed");
  expect(host.running.get("m")).toBe("repeat-start");
});

test("a machine that the platform disables during a probe is not started", () => {
  const host = new TestHost({ m: "started" });
  host.nowMs = 60_000;
  host.wake("m");
  host.publish("m", "disabled");
  host.finish("m", "failed");
  expect([host.running.size, host.states.get("m")]).toEqual([0, "disabled"]);
});

test("a crash-looping machine is restarted immediately three times, then with backoff up to 30 s", () => {
  const host = new TestHost({ m: "stopped" });
  const startsMs = host.crashLoop({ forMs: 200_000, uptimeMs: 0 });
  const delays = startsMs.slice(1).map((ms, at) => Math.floor((ms - startsMs[at]!) / 1_000));
  expect(delays).toEqual([0, 0, 0, 1, 2, 4, 8, 16, 30, 30, 30, 30, 30]);
  expect(host.writes).toBeLessThanOrEqual(3 * startsMs.length);
});

test("wake requests wait during the last 5 s of a crash loop's backoff, and are refused before that", () => {
  const host = new TestHost({ m: "stopped" });
  host.crashLoop({ forMs: 40_000, uptimeMs: 0 });
  expect(host.events.at(-1)).toBe("refused");
  host.crashLoop({ forMs: 20_000, uptimeMs: 0 });
  expect([host.events.at(-1), host.states.get("m")]).toEqual(["starting", "stopped"]);
});

test("a machine that exits after running for 10 s is always restarted without delay", () => {
  const host = new TestHost({ m: "stopped" });
  expect(host.crashLoop({ forMs: 200_000, uptimeMs: 10_000 })).toHaveLength(20);
  expect(host.events).not.toContain("stopped");
});

test("an app's machine starts immediately while all starts of 33 other apps hang", () => {
  const noisy = Array.from({ length: 3_300 }, (_, at) => `app${Math.floor(at / 100)}/${at}`);
  const host = new TestHost(Object.fromEntries([...noisy, "quiet/1"].map((id) => [id, "stopped"])));
  for (const id of noisy.slice(0, 100)) host.wake(id);
  expect(host.running.size).toBe(16);
  for (const id of [...noisy, "quiet/1"]) host.wake(id);
  expect(host.running.get("quiet/1")).toBe("start");
  expect(host.running.size).toBe(64);
});

test("a finished machine start lets the same app start another machine within its concurrency limit", () => {
  const ids = Array.from({ length: 17 }, (_, at) => `a/${at}`);
  const host = new TestHost(Object.fromEntries(ids.map((id) => [id, "stopped"])));
  for (const id of ids) host.wake(id);
  expect(host.running.has("a/16")).toBe(false);
  host.finish("a/0", "ok");
  host.wake("a/16");
  expect(host.running.has("a/16")).toBe(true);
});

test("an edge still sends one app's wake request while another app requests thousands of machines", () => {
  const client = new AutostartClient();
  const wake = (appId: string, machineId: string, nowMs = 0): number => {
    client.handle({ kind: "wake", appId, machineId, host: "host", cell: 1, generation: 0 }, nowMs);
    return client.drain().length;
  };
  let sent = 0;
  for (let at = 0; at < 5_000; at += 1) sent += wake("noisy", `n${at}`);
  expect([sent, wake("quiet", "q")]).toEqual([128, 1]);
  client.handle({ kind: "tick" }, 10_000);
  client.drain();
  expect(wake("noisy", "another", 10_000)).toBe(1);
});

/**
 * A worker host whose writes complete immediately. A machine's app is the part of its ID before the
 * slash.
 */
class TestHost {
  readonly states = new Map<string, string>();
  readonly running = new Map<string, Task>();
  /** Log of responses, tasks and written states. */
  readonly events: string[] = [];
  writes = 0;
  nowMs = 0;
  readonly #core = new AutostartHost({ canStop: false, timeoutMs: 20_000, prng: createPrng(1) });

  constructor(states: Readonly<Record<string, string>>) {
    for (const [id, state] of Object.entries(states)) this.publish(id, state);
  }

  publish(machineId: string, state: string, kind: "changed" | "written" = "changed"): void {
    this.states.set(machineId, state);
    this.#handle({ kind, machineId, appId: machineId.split("/")[0]!, state, updatedAt: 1 });
  }

  wake(machineId: string): void {
    this.#handle({ kind: "received", sender: "edge", message: { kind: "wake", machineId } });
  }

  finish(machineId: string, result: TaskResult): void {
    expect(this.running.delete(machineId)).toBe(true);
    this.#handle({ kind: "finished", machineId, result });
  }

  /**
   * Sends a wake request for machine `m` every 50 ms while it is down, and returns the times at
   * which it was started.
   */
  crashLoop({ forMs, uptimeMs }: { readonly forMs: number; readonly uptimeMs: number }): number[] {
    const startsMs: number[] = [];
    for (const endMs = this.nowMs + forMs; this.nowMs < endMs; this.nowMs += 50) {
      this.wake("m");
      if (this.running.get("m") === "probe") this.finish("m", "failed");
      if (this.running.get("m") !== "start") continue;
      this.finish("m", "ok");
      startsMs.push(this.nowMs);
      this.nowMs += uptimeMs;
    }
    return startsMs;
  }

  #handle(input: HostInput): void {
    this.#core.handle(input, this.nowMs);
    for (const output of this.#core.drain()) {
      if (output.kind === "send") this.events.push(output.message.kind);
      else if (output.kind === "run") {
        this.events.push(output.task);
        this.running.set(output.machineId, output.task);
      } else if (output.kind === "write") {
        const state = this.states.get(output.machineId)!;
        const isAllowed = output.from.some((one) => one === state);
        this.events.push(output.state);
        this.writes += 1;
        this.publish(output.machineId, isAllowed ? output.state : state, "written");
      } else this.events.push(output.kind);
    }
  }
}
