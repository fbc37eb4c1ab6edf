/**
 * Tests the real supervisor with a minimal edge that stalls, crashes and drains on request. The
 * tests wait for events (log lines, responses and exits), never for fixed times.
 */
import { createServer as createTcpServer } from "node:net";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { listStalls, readStall } from "../stall-files.ts";
import type { StallReport } from "../types.ts";
import { fetchText, openSupervised, type SupervisedEdge } from "./fixtures/supervised-edge.ts";

const KILLS = roundsOf("PATINA_KILLS", { usual: 2, full: 4 });

test("a stalled edge is killed with a stall report, and the standby serves during and after the stall", async () => {
  const edge = openSupervised({ standbyAfterMs: 1 });
  const before = await edge.info();
  const standby = await edge.line("standby");
  const block = edge.requestOnce("/block").catch((error: unknown) => error);
  const covering = await edge.line("covering");
  expect(covering).toMatchObject({ pid: before.pid, spare: standby["pid"] });
  const during = await edge.info();
  expect(during).toMatchObject({ pid: standby["pid"], awaited: "begin" });
  expect(before.awaited).toBeNull();
  expect(await block).toBeInstanceOf(Error);
  const alert = await edge.line("edge-bounced");
  await edge.line("edge-ready", 2);
  expect((await edge.info()).pid).toBe(during.pid);
  expect([edge.refused, edge.broken]).toEqual([0, 0]);

  const report = onlyReport(edge);
  expect(report).toMatchObject({ kind: "stall", loop: "main", phase: "steady", pid: before.pid });
  expect(report.stack.kind).toBe("javascript");
  const frames = report.stack.kind === "javascript" ? report.stack.frames : [];
  // The innermost frame may be a function that `blockForEver` calls.
  const blocker = frames.find((frame) => frame.function === "blockForEver");
  expect(blocker?.url).toContain("tiny-edge.ts");
  expect(lineOf("tiny-edge.ts", blocker?.line ?? 0)).toContain("for (;;)");
  expect(report.breadcrumb).toBe("change 42");
  expect(report.lastBreadcrumbs).toEqual(["change 42"]);
  expect(report.resources["residentBytes"]).toBeGreaterThan(1e6);
  expect(report.loops[0]?.heapUsedBytes).toBeGreaterThan(1e5);
  expect(report.configHash).toBe("fixture");
  expect(alert).toMatchObject({ signal: "SIGKILL", stall: report.id, breadcrumb: "change 42" });
  // The innermost frame is in `blockForEver` or in a function that it calls.
  expect(alert["at"]).toMatch(/tiny-edge\.ts|loop-beat\.ts/);
  // A new standby replaces the promoted one.
  expect((await edge.line("standby", 2))["pid"]).not.toBe(standby["pid"]);
});

test("an edge that resumes within its stall timeout keeps running, and the standby process that served in the meantime exits", async () => {
  const edge = openSupervised({ standbyAfterMs: 1 }, { steadyMs: 4_000 });
  const before = await edge.info();
  await edge.line("standby");
  const late = edge.requestOnce("/late");
  const { spare } = await edge.line("covering");
  expect((await edge.info()).pid).toBe(spare);
  writeFileSync(join(edge.stateFolder, "go-on"), "");
  expect(JSON.parse(await late)).toMatchObject({ pid: before.pid });
  expect(await edge.line("covered")).toMatchObject({ pid: before.pid, spare });
  while ((await edge.info()).pid !== before.pid);
  expect(edge.lines.filter(({ event }) => event === "edge-bounced")).toEqual([]);
  expect([edge.refused, edge.broken]).toEqual([0, 0]);
});

test("health and metrics endpoints respond while the main thread is stuck", async () => {
  const edge = openSupervised();
  const { healthPort } = await edge.info();
  const probe = (path: string) => fetchText(`http://127.0.0.1:${healthPort}${path}`);
  expect(await probe("/readyz")).toMatchObject({ status: 200 });
  expect(await probe("/nothing")).toMatchObject({ status: 404 });
  // A thread that waits for a child process cannot be interrupted, so this stall takes longest to
  // kill.
  const block = edge.requestOnce("/block-native").catch((error: unknown) => error);
  let silence = 0;
  while (silence < 0.4) {
    const { status, text } = await probe("/metrics");
    expect(status).toBe(200);
    silence = Number(/^patina_loop_silence_seconds{loop="main"} (.+)$/m.exec(text)?.[1]);
    await setTimeout(20);
  }
  expect((await probe("/healthz")).text).toContain('"name":"main"');
  await block;
  await edge.line("edge-bounced");
  const report = onlyReport(edge);
  expect(report.stack).toMatchObject({ kind: "native", thread: { threadId: report.pid } });
  expect(report.breadcrumb).toBe("change 44");
});

test("a stall of an event loop whose stall action is report leaves the process serving", async () => {
  const edge = openSupervised();
  const before = await edge.info();
  await edge.request("/block-worker");
  const alert = await edge.line("loop-stalled");
  expect(alert).toMatchObject({ loop: "second", breadcrumb: "change 45" });
  expect(await edge.info()).toEqual(before);
  const { stack } = onlyReport(edge);
  const frames = stack.kind === "javascript" ? stack.frames : [];
  expect(frames.map((frame) => frame.function)).toContain("blockThisWorker");
});

test("with a shared socket, all threads accept from one socket, which survives a restart", async () => {
  const edge = openSupervised({
    listen: [{ name: "http", host: "127.0.0.1", port: 0, sockets: 2, isShared: true }],
  });
  const clients = edge.steadyClients(4);
  const before = await edge.info();
  process.kill(before.pid, "SIGKILL");
  await edge.line("edge-bounced");
  const after = await edge.info();
  expect(after.pid).not.toBe(before.pid);
  expect(await clients.stop()).toBeGreaterThan(0);
  expect(edge.refused).toBe(0);
  const ports = edge.lines.filter(({ event }) => event === "listening").map(({ port }) => port);
  expect(ports).toEqual([ports[0], ports[0]]);
});

test("an edge whose watchdog is itself blocked is killed by the supervisor", async () => {
  const edge = openSupervised({ silenceLimitMs: 2000, standbyAfterMs: 1 });
  const before = await edge.info();
  await edge.line("standby");
  const block = edge.requestOnce("/block-all").catch((error: unknown) => error);
  const { spare } = await edge.line("covering");
  expect((await edge.info()).pid).toBe(spare);
  await block;
  const alert = await edge.line("edge-bounced");
  expect(alert).toMatchObject({ pid: before.pid, signal: "SIGKILL", kind: "silence" });
  const report = onlyReport(edge);
  expect(report.threads.some((thread) => thread.name === "node-MainThread")).toBe(true);
  expect((await edge.info()).pid).not.toBe(before.pid);
});

test("an uncaught exception and an abort both produce a crash report with the work in progress", async () => {
  const edge = openSupervised();
  await edge.info();
  await edge.requestOnce("/crash").catch((error: unknown) => error);
  const alert = await edge.line("edge-bounced");
  expect(alert).toMatchObject({ kind: "crash", exitCode: 1, breadcrumb: "change 43" });
  expect(alert["error"]).toBe("the fixture was told to crash");
  await edge.info();
  await edge.requestOnce("/abort").catch((error: unknown) => error);
  const second = await edge.line("edge-bounced", 2);
  expect(second).toMatchObject({ kind: "crash", signal: "SIGABRT", breadcrumb: "change 46" });
  const report = readStall(edge.stateFolder, String(second["stall"]));
  expect(report.ok && report.value).toMatchObject({
    loop: "main",
    phase: "steady",
    action: "bounce",
  });
  await edge.info();
});

test("the supervisor kills an edge that was stopped with SIGSTOP", async () => {
  const edge = openSupervised({ silenceLimitMs: 1000 });
  const { pid } = await edge.info();
  process.kill(pid, "SIGSTOP");
  expect(await edge.line("edge-bounced")).toMatchObject({ pid, kind: "silence" });
  const stopped = onlyReport(edge).threads.map(({ state }) => state);
  expect(new Set(stopped)).toEqual(new Set(["T"]));
  expect((await edge.info()).pid).not.toBe(pid);
});

test("repeated SIGKILLs under load refuse no connection, and every request gets a response", async () => {
  const edge = openSupervised({
    listen: [{ name: "http", host: "127.0.0.1", port: 0, sockets: 2 }],
  });
  const clients = edge.steadyClients(4);
  const pids = new Set<number>();
  for (let kill = 1; kill <= KILLS; kill++) {
    const { pid } = await edge.info();
    pids.add(pid);
    await edge.line("edge-ready", kill);
    process.kill(pid, "SIGKILL");
    await edge.line("edge-bounced", kill);
  }
  await edge.info();
  expect(await clients.stop()).toBeGreaterThan(0);
  expect(pids.size).toBe(KILLS);
  expect(edge.refused).toBe(0);
});

test("SIGTERM drains: the request in flight is completed and the exit code is 0", async () => {
  const edge = openSupervised();
  await edge.line("edge-ready");
  const slow = edge.request("/slow");
  await edge.info();
  // Simulate a signal to the process group, which arrives once directly and once through the
  // launcher.
  for (let count = 0; count < 2; count += 1) edge.child.kill("SIGTERM");
  expect(await slow).toBe("slow but complete");
  expect(await edge.ended).toEqual({ code: 0, signal: null });
});

test("a spawn failure is logged with its cause and counts towards the crash loop", async () => {
  // This variable exceeds the kernel's size limit, so the spawn fails.
  const edge = openSupervised({ env: { LARGE: "x".repeat(1e6) }, giveUpExits: 2 });
  expect(await edge.ended).toEqual({ code: 9, signal: null });
  const failures = edge.lines.filter(({ event }) => event === "edge-not-started");
  expect(failures.map(({ msg }) => msg)).toEqual(Array(2).fill(expect.stringContaining("E2BIG")));
});

test("the supervisor exits immediately with the edge's code after a permanent failure", async () => {
  const edge = openSupervised({}, { exitCode: 2 });
  expect(await edge.ended).toEqual({ code: 2, signal: null });
  expect(edge.lines.some((line) => line.event === "edge-bounced")).toBe(false);
});

test.each([1, 2])(
  "a port in use causes one log line and exit code 4 (%d sockets)",
  async (sockets) => {
    const other = createTcpServer().listen(0, "127.0.0.1");
    await once(other, "listening");
    const address = other.address();
    const port = typeof address === "object" && address !== null ? address.port : 0;
    const edge = openSupervised({ listen: [{ name: "http", host: "127.0.0.1", port, sockets }] });
    expect(await edge.ended).toEqual({ code: 4, signal: null });
    expect(edge.lines.map((line) => line["msg"])).toEqual([
      `cannot listen on 127.0.0.1:${port} (http): the port is in use`,
    ]);
    expect(edge.plainLines).toEqual([]);
    other.close();
  },
);

test("an edge drains and exits when its supervisor dies", async () => {
  const edge = openSupervised();
  await edge.line("edge-ready");
  // Both processes share the stderr pipe, so it closes when both have exited.
  const bothEnded = once(edge.child, "close");
  edge.child.kill("SIGKILL");
  await edge.line("supervisor-gone");
  await bothEnded;
});

function onlyReport(edge: SupervisedEdge): StallReport {
  const ids = listStalls(edge.stateFolder);
  expect(ids).toHaveLength(1);
  const report = readStall(edge.stateFolder, ids[0] ?? "");
  if (!report.ok) throw new Error(report.error);
  return report.value;
}

function lineOf(file: string, line: number): string {
  const text = readFileSync(new URL(`./fixtures/${file}`, import.meta.url), "utf8");
  return text.split("\n")[line - 1] ?? "";
}
