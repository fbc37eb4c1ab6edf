/** Tests the block list through real data planes. Every client connects from 127.0.0.1. */
import { once } from "node:events";
import { connect } from "node:net";
import { afterEach, expect, test } from "vitest";
import { BLOCK_LIST_ROWS, changeColumns } from "#model/rows/block-list.ts";
import { tableRowsOf } from "#routing/regions/global-rows.ts";
import { rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import { listRegionProblems } from "../control/monitoring/problems/region-problems.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";
import { claimRow } from "../testing/test-tcp.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const POLL = { timeout: 20_000 };

test("an edge that starts with an IP block list applies it from the first connection, and follows changes to it", async () => {
  const edge = new TestEdge(stack, {});
  block(edge, ["127.0.0.0/8"]);
  edge.plane.prepare({ http: null, https: null });
  await edge.plane.listen();
  stack.defer(() => edge.plane.drain(0));
  expect(await isServed(edge)).toBe(false);
  block(edge, []);
  await expect.poll(() => isServed(edge), POLL).toBe(true);
});

test("with the PROXY protocol, the source address is checked instead of the balancer's", async () => {
  const edge = await TestEdge.start(stack, { proxy_protocol_from: ["127.0.0.1"] });
  block(edge, ["127.0.0.1", "198.51.100.0/24", "2001:db8::/32"]);
  const served = (headers: string[]) =>
    Promise.all(headers.map((header) => isServed(edge, `PROXY ${header}\r\n`)));
  const blocked = [
    "TCP4 198.51.100.255 192.0.2.2 1 80",
    "TCP6 2001:db8:ffff::1 ::1 1 80",
    "TCP6 ::ffff:198.51.100.1 ::1 1 80",
    "TCP4 127.0.0.1 192.0.2.2 1 80",
  ];
  await expect.poll(() => served(blocked), POLL).toEqual([false, false, false, false]);
  const allowed = ["TCP4 198.51.101.0 192.0.2.2 1 80", "TCP6 2001:db9::1 ::1 1 80", "UNKNOWN"];
  expect(await served(allowed)).toEqual([true, true, true]);
});

test("trusted proxies and the edges of other regions are never blocked", async () => {
  const { near, far } = await startRegions(stack, { near: { trusted_proxies: ["127.0.0.1"] } });
  await far.machine("m", (_request, response) => response.end());
  for (const edge of [near, far]) block(edge, ["127.0.0.1"]);
  await expect.poll(() => isServed(far), POLL).toBe(false);
  await expect.poll(() => near.metrics.value("patina_block_list_ranges"), POLL).toBe(1);
  expect(await near.answerers(1)).toEqual(["m"]);
});

test.each(['{"block":["10.0.0.0/2', '{"block":["10.0.0.0/99"]}'])(
  "a block list row with the malformed value %s keeps its previous IP ranges",
  async (settings) => {
    const edge = await TestEdge.start(stack);
    block(edge, ["127.0.0.1"]);
    await expect.poll(() => isServed(edge), POLL).toBe(false);
    edge.apply(BLOCK_LIST_ROWS.map((id) => rowOf("apps", [id], { id, settings })));
    const errors = () => edge.logged.filter(({ event }) => event === "block-list-invalid").length;
    await expect.poll(errors, POLL).toBe(BLOCK_LIST_ROWS.length);
    expect(await isServed(edge)).toBe(false);
  },
);

test.each(["a.test", ":5432"])(
  "explain for %s reports that a client is on the block list",
  async (host) => {
    const edge = await TestEdge.start(stack);
    await edge.machine("m", (_request, response) => response.end());
    edge.apply([claimRow(":5432")]);
    block(edge, ["198.51.100.0/24"]);
    const explain = async (client: string) => (await edge.explain(host, { client })).filters;
    await expect.poll(() => explain("198.51.100.7"), POLL).toMatchObject([{ name: "block list" }]);
    expect(await explain("198.51.101.7")).toEqual([]);
  },
);

test("a region's own block list applies in addition to the platform's, and is listed as a problem", async () => {
  const edge = await TestEdge.start(stack, { proxy_protocol_from: ["127.0.0.1"] });
  const served = () =>
    Promise.all(
      ["198.51.100.1", "203.0.113.1"].map((ip) =>
        isServed(edge, `PROXY TCP4 ${ip} 192.0.2.2 1 80\r\n`),
      ),
    );
  const publish = (owner: string): void => {
    const rows = rowsOf(["198.51.100.1"]).map((one) => ({
      ...one,
      row: { ...one.row, node_id: owner },
    }));
    edge.table.apply(rowsEvent(rows.flatMap((row) => tableRowsOf(row, "ams"))), 1);
  };
  publish("region/syd");
  block(edge, ["203.0.113.1"]);
  await expect.poll(served, POLL).toEqual([false, false]);
  const problems = await listRegionProblems("ams", async () =>
    edge.table.inspector.regionConflicts(),
  );
  expect(problems).toMatchObject([{ message: expect.stringContaining("applies only there") }]);
  // An outdated copy of the region's own list blocks nothing.
  publish("region/ams");
  await expect.poll(served, POLL).toEqual([true, false]);
});

function block(edge: TestEdge, ranges: readonly string[]): void {
  edge.apply(rowsOf(ranges));
}

function rowsOf(ranges: readonly string[]) {
  const empty = BLOCK_LIST_ROWS.map(() => "");
  const columns = changeColumns(empty, { add: ranges, remove: "all" });
  if (!columns.ok) throw new Error(columns.error);
  return BLOCK_LIST_ROWS.map((id, at) =>
    rowOf("apps", [id], { id, settings: columns.value[at] ?? "" }),
  );
}

/** Returns whether a new connection gets any response. */
async function isServed(edge: TestEdge, preface = ""): Promise<boolean> {
  const socket = connect(edge.port, "127.0.0.1");
  await once(socket, "connect");
  socket.write(`${preface}GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n`);
  // A blocked connection is reset if its request has already arrived.
  await new Promise((resolve) => socket.on("error", resolve).on("close", resolve).resume());
  return socket.bytesRead > 0;
}
