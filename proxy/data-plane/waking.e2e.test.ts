/**
 * Tests requests that start (wake) stopped machines, with a real data plane and real servers. The
 * test acts as the hosts that run the machines.
 */
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import { afterEach, expect, test, vi } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { type MachineFacts, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { TableReader } from "#routing/table/table-reader.ts";
import { until } from "#tests/support/request-fixture.ts";
import { sharedNowMs } from "../threads/shared-clock.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());
afterEach(() => void vi.useRealTimers().restoreAllMocks());

test("1,000 requests wait for the nearest machine and are served when it starts, without a timer tick", async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  const edge = await startEdge();
  await stopped(edge, "far", { region: "syd" });
  const start = await stopped(edge, "near", { hard: 50 });
  const answers = Array.from({ length: 1_000 }, () => edge.ask());
  await queued(edge, 1_000);
  expect(wokenAt(edge)).toEqual(["near"]);
  start();
  expect(new Set((await Promise.all(answers)).map(answererOf))).toEqual(new Set(["near"]));
});

test("requests waiting for a machine to start are served in order, and one app may use only half of that queue", async () => {
  const edge = await startEdge({}, { wake_queued_max: 6, queued_max: 0 });
  let count = 0;
  const start = await stopped(edge, "m", { hard: 1 }, (_, response) =>
    response.setHeader("x-turn", ++count).end(),
  );
  const answers = [];
  while (answers.length < 3) await queued(edge, answers.push(edge.ask("/", { body: "text" })));
  expect(await edge.answerers(1)).toEqual(["ROUTE_WAKING"]);
  start();
  const turns = (await Promise.all(answers)).map(({ headers }) => headers.get("x-turn"));
  expect(turns).toEqual(["1", "2", "3"]);
});

test.each([
  [{}, {}, ["ams"]],
  [{ excluded_regions: ["ams"] }, {}, ["nrt"]],
  [{ required_regions: ["syd"] }, {}, ["syd"]],
  [{ preferred_regions: ["syd"] }, {}, ["syd"]],
  [{}, { "patina-force-region": "syd" }, ["syd"]],
  [{}, { "patina-force-machine": "syd" }, ["syd"]],
  [{ excluded_regions: ["syd"] }, { "patina-force-machine": "syd" }, []],
  [{}, { "patina-force-machine": "disabled" }, []],
  [{ auto_start_machines: false }, {}, []],
])(
  "with settings %j and headers %j, a request starts the machines %j",
  async (settings, headers, woken) => {
    const edge = await startEdge({ ...settings, wake_timeout_ms: 100 });
    for (const region of ["ams", "nrt", "syd"]) await stopped(edge, region, { region });
    await stopped(edge, "disabled", { state: "disabled" });
    const code = woken.length > 0 ? "ROUTE_WAKE_TIMEOUT" : "ROUTE_NO_MACHINE";
    expect(await edge.answerers(1, { headers })).toEqual([code]);
    expect(wokenAt(edge)).toEqual(woken);
  },
);

test.each([
  ["instance=target", "a"],
  ["region=syd", "a"],
  ["prefer_instance=target", "a"],
  ["elsewhere=true", "a"],
  ["app=b", "b"],
])(
  "a fly-replay with %s waits for its stopped target to start without blocking other requests",
  async (to, app) => {
    const edge = await startEdge({ replay: true, auto_start_machines: app === "a" });
    edge.apply([settingsRow({ auto_start_machines: true, replay_from: ["a"] }, "b")]);
    await edge.machine("source", ({ url }, response) =>
      response.writeHead(200, url === "/replay" ? { "fly-replay": to } : {}).end(),
    );
    const start = await stopped(edge, "target", { app, region: "syd" });
    const answer = edge.ask("/replay");
    await queued(edge, 1);
    expect(await edge.answerers(1)).toEqual(["source"]);
    expect(wokenAt(edge)).toEqual(["target"]);
    start();
    expect(answererOf(await answer)).toBe("target");
  },
);

test("a request tries an already starting machine first, moves on after each rejected start, and fails when none is left", async () => {
  const edge = await startEdge();
  await stopped(edge, "near");
  await stopped(edge, "far", { region: "syd", state: "autostarting" });
  const answer = edge.ask();
  for (const id of ["far", "near"]) {
    await until(`a wake request is sent for ${id}`, () => wokenAt(edge).includes(id));
    const { cell, generation } = edge.wakes.at(-1)!;
    edge.table.reader.cells.refuseStart(cell, generation, Infinity);
  }
  expect(answererOf(await answer)).toBe("ROUTE_NO_MACHINE");
  expect(wokenAt(edge)).toEqual(["far", "near"]);
});

test("a late rejection of a deleted machine's start does not affect the machine that has reused its slot", async () => {
  const edge = await startEdge({ wake_timeout_ms: 100 });
  await stopped(edge, "deleted");
  expect(await edge.answerers(1)).toEqual(["ROUTE_WAKE_TIMEOUT"]);
  const { cell, generation } = edge.wakes[0]!;
  edge.apply(machineRows("deleted").map((change) => ({ ...change, row: null })));
  await stopped(edge, "new");
  expect(edge.table.reader.dormantMachines("a.test", 0)[0]?.candidate.cell).toBe(cell);
  edge.table.reader.cells.refuseStart(cell, generation, Infinity);
  expect(await edge.answerers(1)).toEqual(["ROUTE_WAKE_TIMEOUT"]);
});

test("a request starts a machine if the app's settings arrive between routing and the pick", async () => {
  const edge = await startEdge();
  const start = await stopped(edge, "m");
  vi.spyOn(TableReader.prototype, "settingsOf").mockReturnValueOnce(null);
  const answer = edge.ask();
  await queued(edge, 1);
  start();
  expect(answererOf(await answer)).toBe("m");
});

test("a request waits for a started machine until its check passes and it listens", async () => {
  const edge = await startEdge();
  const [port = 0] = await freePorts(1);
  const check = (status: string) =>
    rowOf("checks", ["m", "", "up"], { machine_id: "m", service: "", name: "up", status });
  await stopped(edge, "m");
  edge.apply([...machineRows("m", { node: "host", port }), check("critical")]);
  const answer = edge.ask("/", { body: "text" });
  await queued(edge, 1);
  edge.apply([check("passing")]);
  const { cells } = edge.table.reader;
  const { cell } = edge.wakes[0]!;
  await until("the connect has failed", () => cells.isAvoided(cell, 0));
  await using server = createServer((request, response) => request.pipe(response));
  await once(server.listen(port, "127.0.0.1"), "listening");
  cells.clearBackoff(cell);
  expect((await answer).status).toBe(200);
});

test("a request keeps waiting for a machine that has exited, even if the host is slow to report it", async () => {
  const edge = await startEdge();
  const [port = 0] = await freePorts(1);
  await stopped(edge, "m");
  edge.apply(machineRows("m", { node: "host", port }));
  const answer = edge.ask("/", { body: "text" });
  await queued(edge, 1);
  const { cells } = edge.table.reader;
  const { cell } = edge.wakes[0]!;
  const failedByMs = sharedNowMs();
  await until("it is avoided for longer than a failure alone causes", () =>
    cells.isAvoided(cell, failedByMs + 1_001),
  );
  expect(edge.metrics.value("patina_http_queued_requests")).toBe(1);
  await using server = createServer((request, response) => request.pipe(response));
  await once(server.listen(port, "127.0.0.1"), "listening");
  cells.clearBackoff(cell);
  expect((await answer).status).toBe(200);
});

test("a request keeps waiting for a machine that has exited after an outdated report that it is running", async () => {
  const edge = await startEdge();
  const [port = 0] = await freePorts(1);
  await stopped(edge, "m");
  edge.apply(machineRows("m", { node: "host", port }));
  const answer = edge.ask("/", { body: "text" });
  await queued(edge, 1);
  const { cells } = edge.table.reader;
  const { cell } = edge.wakes[0]!;
  cells.clearBackoff(cell);
  await until("the second connect has failed", () => cells.isAvoided(cell, 0));
  await using server = createServer((request, response) => request.pipe(response));
  await once(server.listen(port, "127.0.0.1"), "listening");
  cells.clearBackoff(cell);
  expect((await answer).status).toBe(200);
});

test.each([
  ["fails a check", rowOf("checks", ["m", "", "up"], { machine_id: "m", status: "critical" })],
  ["is being started", rowOf("machines", ["m"], { app_id: "a", state: "autostarting" })],
])("a machine whose port is closed stays in connect backoff when it %s", async (_, row) => {
  const edge = await startEdge();
  (await stopped(edge, "m"))();
  const { reader } = edge.table;
  const { candidate } = reader.candidates("a.test", 0)[0]!;
  reader.connectFailed(candidate, 0);
  reader.cells.autostart.refuse(candidate.cell, Infinity);
  edge.apply([row]);
  expect(reader.cells.isAvoided(candidate.cell, 0)).toBe(true);
  expect(reader.cells.autostart.isRefused(candidate.cell, 0)).toBe(false);
});

test("a request served by a distant or busy machine starts another machine for later requests", async () => {
  const edge = await startEdge();
  await edge.machine("far", (_, response) => response.end(), { region: "syd", soft: 1 });
  const start = await stopped(edge, "near-1", { soft: 1 });
  await stopped(edge, "near-2");
  expect(await edge.answerers(1)).toEqual(["far"]);
  start();
  expect(await edge.answerers(1)).toEqual(["near-1"]);
  expect(wokenAt(edge)).toEqual(["near-1"]);
  for (const { candidate } of edge.table.reader.candidates("a.test", 0))
    edge.table.started(candidate);
  expect(await edge.answerers(1)).toEqual(["near-1"]);
  expect(wokenAt(edge)).toEqual(["near-1", "near-2"]);
});

test("a draining edge fails requests instead of letting them wait for a machine to start", async () => {
  const edge = await startEdge({}, { drain_wait_ms: 1 });
  await stopped(edge, "m");
  const answer = edge.ask();
  await queued(edge, 1);
  expect(await edge.plane.drain(60_000)).toBe(0);
  expect(answererOf(await answer)).toBe("ROUTE_NO_MACHINE");
});

async function startEdge(settings: object = {}, proxy: object = {}): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { trusted_proxies: ["127.0.0.1"], ...proxy });
  edge.apply([settingsRow({ auto_start_machines: true, ...settings })]);
  return edge;
}

/**
 * Publishes a stopped machine on a separate host. The returned function publishes it as started.
 */
async function stopped(
  edge: TestEdge,
  id: string,
  facts: MachineFacts = {},
  listener: RequestListener = (_, response) => response.end(),
): Promise<() => void> {
  const port = await edge.machine(id, listener, { state: "stopped", node: id, ...facts });
  // Omit the host, so that measured connect times do not change the machine's distance.
  return () => edge.apply(machineRows(id, { ...facts, port }));
}

function wokenAt({ wakes }: TestEdge): string[] {
  return [...new Set(wakes.map(({ machineId }) => machineId))];
}

async function queued({ metrics }: TestEdge, count: number): Promise<void> {
  await until(`${count} wait`, () => metrics.value("patina_http_queued_requests") === count);
}
