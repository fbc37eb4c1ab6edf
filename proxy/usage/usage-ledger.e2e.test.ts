/** Tests the saved totals with real files. Each `startProcess` stands for one edge process. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { DeletedApps } from "./deleted-apps.ts";
import { runFileOf, TOTALS_FILE } from "./usage-files.ts";
import { errorLog, recordersOf } from "./usage-fixture.ts";
import { allocateUsage } from "./usage-layout.ts";
import { UsageLedger } from "./usage-ledger.ts";
import { UsageReader } from "./usage-reader.ts";
import { UsageSaver } from "./usage-saver.ts";
import { APP } from "./usage-counters.ts";

let directory = "";
beforeEach(() => void (directory = fs.mkdtempSync(join(tmpdir(), "patina-usage-"))));
afterEach(() => fs.rmSync(directory, { recursive: true }));

test("the totals include a process that is still draining, whose file is not merged", async () => {
  const [old, next] = [startProcess({ isRunning: true }), startProcess()];
  await old.serveAndSave("a", "b");
  await next.serveAndSave("a");
  expect(await next.requests()).toEqual({ a: 2, b: 1 });
  await next.ledger.compact();
  await old.serveAndSave("b");
  expect(await next.requests()).toEqual({ a: 2, b: 2 });
  expect(fs.readdirSync(directory)).not.toContain(TOTALS_FILE);
});

test("the files of exited processes are merged without changing the totals or their start", async () => {
  const first = startProcess();
  await first.serveAndSave('a"\n');
  for (let restarts = 1; restarts <= 3; restarts++) {
    const next = startProcess();
    await next.ledger.compact();
    expect(fs.readdirSync(directory)).toEqual([TOTALS_FILE]);
    const totals = { received_bytes: restarts * 10, sent_bytes: restarts * 2 ** 40 };
    expect(await next.ledger.list({ apps: null, after: "", limit: 10 })).toMatchObject({
      since: first.plan.startedAtMs,
      usage: [{ app: 'a"\n', requests: restarts, tcp_connections: restarts, ...totals }],
    });
    await next.serveAndSave('a"\n');
  }
});

test("the totals of an app expire once it has been absent for the whole retention, across restarts", async () => {
  await startProcess().serveAndSave("live", "deleted", "returning", "counted");
  let [nowMs, absent]: [number, string[] | null] = [0, ["deleted", "returning", "counted"]];
  const options = { retentionMs: 100, nowMs: () => nowMs, absentOf: async () => absent };
  let edge = startProcess();
  await edge.ledger.compact();
  await edge.ledger.expire(new DeletedApps(directory, options));
  edge = startProcess();
  await edge.serveAndSave("counted");
  const deleted = new DeletedApps(directory, options);
  const check = async (atMs: number, apps: string[] | null): Promise<string[]> => {
    [nowMs, absent] = [atMs, apps];
    await edge.ledger.expire(deleted);
    return Object.keys(await edge.requests());
  };
  expect(await check(50, ["deleted", "counted"])).toHaveLength(4);
  expect(await check(100, null)).toHaveLength(4);
  expect(await check(100, ["deleted", "returning", "counted"])).toEqual([
    "counted",
    "live",
    "returning",
  ]);
  expect(await edge.requests()).toEqual({ counted: 2, live: 1, returning: 1 });
});

test("the totals of a deleted app expire on an edge that restarts every five minutes", async () => {
  await startProcess().serveAndSave("deleted");
  const options = {
    retentionMs: 3_600_000,
    nowMs: () => 120_000,
    absentOf: async () => ["deleted"],
  };
  const edge = startProcess();
  await edge.ledger.compact();
  for (let run = 0; run <= 30; run++) {
    expect(await edge.requests()).toEqual({ deleted: 1 });
    await edge.ledger.expire(new DeletedApps(directory, options));
  }
  expect(await edge.requests()).toEqual({});
});

test("HTTP/3 and cache totals add up across restarts, and expire with their app", async () => {
  for (let run = 0; run < 2; run++) {
    const edge = startProcess();
    await edge.ledger.compact();
    await edge.serveAndSave("plain");
    edge.countDetails("a");
    await edge.serveAndSave("a");
  }
  const next = startProcess();
  const query = { apps: ["a"], after: "", limit: 1 };
  const details = { http3_requests: 2, cache_hits: 2, cache_misses: 4 };
  expect((await next.ledger.list(query)).usage).toMatchObject([{ requests: 2, ...details }]);
  await next.ledger.compact();
  let nowMs = 0;
  const options = { retentionMs: 100, nowMs: () => nowMs, absentOf: async () => ["a"] };
  const deleted = new DeletedApps(directory, options);
  for (nowMs of [0, 5_000]) await next.ledger.expire(deleted);
  await next.serveAndSave("a");
  const none = { http3_requests: 0, cache_hits: 0, cache_misses: 0 };
  expect((await next.ledger.list(query)).usage).toMatchObject([{ requests: 1, ...none }]);
});

test("a run file that a crash has left behind after its merge is not counted twice", async () => {
  const old = startProcess();
  await old.serveAndSave("a");
  const content = fs.readFileSync(old.file);
  await startProcess().ledger.compact();
  fs.writeFileSync(old.file, content);
  const next = startProcess();
  expect(await next.requests()).toEqual({ a: 1 });
  await next.ledger.compact();
  expect([await next.requests(), fs.existsSync(old.file)]).toEqual([{ a: 1 }, false]);
});

test.each(['["a",5,', '\0\0\0,1]\n["a",5,0,0,0]\n'])(
  "the interrupted append %j is ignored",
  async (tail) => {
    const old = startProcess();
    await old.serveAndSave("a");
    fs.appendFileSync(old.file, tail);
    expect(await startProcess().requests()).toEqual({ a: 1 });
  },
);

test.each([
  ['{"format":1,"since":1,"merged":[]}\n["a",-1,0,0,0]\n', "line 2 of"],
  ['{"format":1,"since":1,"merged":[]}\n["a",1,0', "line 2 of"],
  ["", "line 1 of"],
  ['{"format":2}\n', "needs a newer version"],
])("the totals file %j causes an error and is left alone", async (content, message) => {
  await startProcess().serveAndSave("a");
  fs.writeFileSync(join(directory, TOTALS_FILE), content);
  const next = startProcess();
  await expect(next.requests()).rejects.toThrow(message);
  await expect(next.ledger.compact()).rejects.toMatchObject({ code: "USAGE_FILE" });
  expect(fs.readFileSync(join(directory, TOTALS_FILE), "utf8")).toBe(content);
  expect(fs.readdirSync(directory)).toHaveLength(2);
});

test("failed saves are logged once, and the next successful save includes their usage", async () => {
  const old = startProcess();
  await old.serveAndSave("a");
  fs.rmSync(old.file);
  fs.mkdirSync(old.file);
  await old.serveAndSave("a");
  await old.serveAndSave("b");
  expect(old.error).toHaveBeenCalledOnce();
  fs.rmdirSync(old.file);
  await old.serveAndSave();
  expect(await startProcess().requests()).toEqual({ a: 2, b: 1 });
});

test("a run file is rewritten when it has grown, and paging returns every app once", async () => {
  const old = startProcess();
  const apps = Array.from({ length: 1_000 }, (_, at) => `app-${(at * 7) % 1_000}`);
  for (let save = 0; save < 8; save++) await old.serveAndSave(...apps);
  expect(fs.readFileSync(old.file, "utf8").split("\n").length).toBeLessThan(5_000);
  const { ledger } = startProcess();
  const listed: string[] = [];
  for (let after: string | null = ""; after !== null;) {
    const page = await ledger.list({ apps: null, after, limit: 125 });
    listed.push(...page.usage.map(({ app, requests }) => `${app} ${requests}`));
    after = page.next;
  }
  expect(listed).toEqual(apps.toSorted().map((app) => `${app} 8`));
});

test("a process without traffic writes no file", async () => {
  await startProcess().serveAndSave();
  expect(fs.readdirSync(directory)).toEqual([]);
});

/** Another run with this test's own PID counts as exited, like one before a container's restart. */
function startProcess({ isRunning = false } = {}) {
  const allocated = allocateUsage(["a", "b"], 2 ** 20, directory);
  const plan = isRunning ? { ...allocated, runId: `${process.ppid}-parent` } : allocated;
  const recorders = recordersOf(plan);
  const error = vi.fn<() => void>();
  const saver = new UsageSaver(plan, errorLog(error));
  const ledger = new UsageLedger(plan, new UsageReader(plan));
  let served = 0;
  return {
    plan,
    error,
    ledger,
    file: join(directory, runFileOf(plan.runId)),
    countDetails(app: string): void {
      const recorder = recorders[0]!;
      const slot = recorder.slotOf(app);
      recorder.add(slot, APP.http3Requests, 1);
      for (const isHit of [true, false, false]) recorder.countCacheLookup(slot, isHit);
    },
    async serveAndSave(...apps: readonly string[]): Promise<void> {
      const recorder = recorders[served++ % 2]!;
      for (const slot of apps.map((app) => recorder.slotOf(app))) {
        recorder.countRequest(slot, 200, 1);
        recorder.add(slot, APP.tcpConnections, 1);
        recorder.addBytes(slot, 10, 2 ** 40);
      }
      await saver.save();
    },
    async requests(): Promise<Record<string, number>> {
      const { usage } = await ledger.list({ apps: null, after: "", limit: 10 });
      return Object.fromEntries(usage.map(({ app, requests }) => [app, requests]));
    },
  };
}
