/**
 * Tests alerts with the real supervisor, a minimal edge and a real webhook that fails, rejects or
 * hangs. The tests wait for events (posts, log lines, responses and exits), never for fixed times.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, fstatSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { NO_ALERTS } from "../core/alert-outbox.ts";
import { listStalls } from "../stall-files.ts";
import { AlertReceiver, type ReceiverResponse } from "./fixtures/alert-receiver.ts";
import { fetchText, openSupervised, type SupervisedEdge } from "./fixtures/supervised-edge.ts";
import type { SupervisorConfig } from "./supervisor-config.ts";

test("a stall raises one alert that names the work in progress, and it is retried after two 500 responses", async () => {
  const receiver = await listen(500, 500);
  const edge = open({ alerts: { webhook: receiver.url, retryFirstMs: 10 } });
  await edge.info();
  await edge.requestOnce("/block").catch((error: unknown) => error);
  const posts = await receiver.posts(3);
  expect(posts[1]).toEqual(posts[0]);
  expect(posts[2]).toEqual(posts[0]);
  const [stall] = listStalls(edge.stateFolder);
  expect(posts[0]).toMatchObject({
    event: "edge-bounced",
    severity: 2,
    subject: stall,
    stall,
    breadcrumb: "change 42",
    msg: "the edge process exited (SIGKILL) and is being restarted: loop main stalled at change 42",
  });
  // The metrics come from the replacement edge.
  const { healthPort } = await edge.info();
  const page = await metricsWith(healthPort, 'patina_alert_posts_total{outcome="delivered"} 1');
  expect(page).toContain('patina_alerts_total{kind="edge-bounced"} 1');
  expect(page).toContain("patina_waiting_alerts 0");
  expect(receiver.bodies).toHaveLength(3);
});

test("a hanging webhook delays neither restarts nor log lines", async () => {
  const receiver = await listen("hang");
  const edge = open({ alerts: { webhook: receiver.url, timeoutMs: 600_000 } });
  const pids = [(await edge.info()).pid];
  for (const bounce of [1, 2]) {
    await edge.line("edge-ready", bounce);
    process.kill(pids.at(-1) ?? 0, "SIGKILL");
    await edge.line("edge-bounced", bounce);
    pids.push((await edge.info()).pid);
  }
  expect(new Set(pids).size).toBe(3);
  await receiver.posts(1);
  expect(receiver.bodies).toHaveLength(1);
  receiver.release(204);
  const posts = await receiver.posts(2);
  expect(posts.map(({ pid }) => pid)).toEqual(pids.slice(0, 2));
});

test("a post that times out is abandoned, and the next alert is posted", async () => {
  const receiver = await listen("hang");
  const edge = open({ alerts: { webhook: receiver.url, timeoutMs: 1_000, attemptsMax: 1 } });
  const { pid } = await edge.info();
  await edge.line("edge-ready");
  process.kill(pid, "SIGKILL");
  await receiver.posts(1);
  expect(await edge.line("webhook-failed")).toMatchObject({ level: "warn" });
  await edge.request("/alert");
  expect((await receiver.posts(2))[1]).toMatchObject({
    event: "table-full",
    pid: expect.any(Number),
  });
});

test("the supervisor logs and posts an edge's alert, and logs a duplicate only as a warning", async () => {
  const receiver = await listen();
  const edge = open({ alerts: { webhook: receiver.url } });
  await edge.request("/alert");
  await edge.request("/alert");
  expect(await edge.line("table-full", 2)).toMatchObject({ level: "warn", isRepeat: true });
  const [first] = edge.lines.filter(({ event }) => event === "table-full");
  expect(first).toMatchObject({ level: "error", process: "supervisor", peers: 3 });
  expect(await receiver.posts(1)).toMatchObject([{ event: "table-full", severity: 2, peers: 3 }]);
});

test("an edge that never becomes ready is restarted with backoff and then abandoned, with an alert for each", async () => {
  const receiver = await listen();
  const alerts = { webhook: receiver.url };
  const edge = open({ backOffFirstMs: 10, giveUpExits: 7, alerts }, { exitCode: 1 });
  expect(await edge.ended).toEqual({ code: 9, signal: null });
  const posts = await receiver.posts(6);
  expect(posts.map(({ event, subject }) => [event, subject])).toEqual([
    ...Array.from({ length: 4 }, () => ["edge-bounced", expect.stringMatching(/^pid \d+$/)]),
    ["crash-loop", ""],
    ["crash-loop", "given up"],
  ]);
  const bounces = edge.lines.filter(({ event }) => event === "edge-bounced");
  expect(bounces.map((line) => line["restartDelayMs"])).toEqual([0, 0, 0, 0, 10, 20]);
  expect(edge.lines.map(({ event }) => event)).toContain("crash-loop");
});

test("a new supervisor delivers the alerts that its predecessor left queued", async () => {
  const receiver = await listen();
  const body = JSON.stringify({ event: "edge-bounced", id: "old" });
  const state = { ...NO_ALERTS, waiting: [{ id: "old", body }] };
  const edge = open({ alerts: { webhook: receiver.url } }, {}, JSON.stringify(state));
  expect(await receiver.posts(1)).toEqual([{ event: "edge-bounced", id: "old" }]);
  await edge.info();
});

test("a damaged alert file is renamed with a warning, and startup continues", async () => {
  const edge = open({}, {}, '{"format":1,"tot');
  expect(await edge.line("alerts-file-damaged")).toMatchObject({ level: "warn" });
  await edge.info();
  const aside = join(edge.stateFolder, "alerts.json.damaged");
  expect(readFileSync(aside, "utf8")).toBe('{"format":1,"tot');
});

test("lines for the systemd journal begin with their priority", async () => {
  const edge = open({ giveUpExits: 1 }, { exitCode: 1 });
  await edge.ended;
  const file = join(edge.stateFolder, "stderr");
  const fd = openSync(file, "w");
  const { dev, ino } = fstatSync(fd);
  const main = fileURLToPath(new URL("./main.ts", import.meta.url));
  const config = join(edge.stateFolder, "effective-config.json");
  const child = spawn(process.execPath, [main, config], {
    stdio: ["ignore", "ignore", fd],
    env: { ...process.env, JOURNAL_STREAM: `${dev}:${ino}` },
  });
  closeSync(fd);
  await once(child, "exit");
  const lines = readFileSync(file, "utf8").trim().split("\n");
  const priorities = lines.map((line) => {
    const [, priority, json = "{}"] = /^<(\d)>(.*)$/.exec(line) ?? [];
    return [(JSON.parse(json) as { event?: string }).event, priority];
  });
  expect(priorities).toEqual([
    ["listening", "6"],
    ["crash-loop", "2"],
  ]);
});

function open(
  supervisor: Partial<SupervisorConfig>,
  fixture: ConstructorParameters<typeof SupervisedEdge>[1] = {},
  alertsFile?: string,
): SupervisedEdge {
  const files = alertsFile === undefined ? {} : { "alerts.json": alertsFile };
  return openSupervised(supervisor, fixture, files);
}

async function listen(...answers: readonly ReceiverResponse[]): Promise<AlertReceiver> {
  const receiver = await AlertReceiver.listen(...answers);
  onTestFinished(() => receiver.close());
  return receiver;
}

/**
 * Polls the metrics page until it contains `line`. The alert metrics are refreshed every two
 * seconds.
 */
async function metricsWith(port: number, line: string): Promise<string> {
  for (;;) {
    const { text } = await fetchText(`http://127.0.0.1:${port}/metrics`);
    if (text.includes(`${line}\n`)) return text;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
