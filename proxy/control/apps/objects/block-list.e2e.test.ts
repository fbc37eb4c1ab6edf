/** Tests the block list through the real API server and the `patina blocklist` command. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-blocklist-"));
const file = join(directory, "blocked.txt");
let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});
beforeEach(async () => {
  await call("PUT", { ranges: ["192.0.2.0/24"] });
});
afterAll(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test("add and rm accept any spelling of a range, and the rows are not listed as apps", async () => {
  expect((await patina("add 2001:DB8:0::1/32 ::ffff:10.0.0.1")).stdout).toContain("has 3 ranges");
  expect((await patina("add 10.0.0.1/32")).stdout).toContain("is unchanged");
  expect((await patina("list 2001:db8::9")).stdout).toBe("2001:db8::/32\n");
  expect((await patina("rm 192.0.2.9")).stderr).toContain("is not an entry");
  await patina("rm 192.0.2.9/24");
  expect((await patina("list")).stdout).toBe("10.0.0.1\n2001:db8::/32\n");
  const apps = await api.call({ method: "GET", path: "/v1/apps" });
  expect(JSON.parse(apps.text)).toEqual({ apps: [], next: null });
  await patina("clear");
  expect(await call("GET")).toEqual({ status: 200, ranges: [], node: null });
});

test("add accepts a comma-separated list, and rejects a glob with its CIDR spelling", async () => {
  expect((await patina("add 10.0.0.1,10.0.0.2")).stdout).toContain("has 3 ranges");
  expect((await patina("add 10.1.*.*")).stderr).toContain('write "10.1.0.0/16"');
});

test("import replaces the list with a file that has comments and Windows line ends", async () => {
  fs.writeFileSync(file, "\ufeff# list\r\n198.51.100.0/24 ; SBL1\r\n\r\n10.0.0.1\r\n");
  await patina(`import ${file}`);
  expect((await patina("list")).stdout).toBe("10.0.0.1\n198.51.100.0/24\n");
});

test.each([
  ["10.0.0.1\n<html>\n", 'blocked.txt:2: "<html>" is not an IP address'],
  ["# nothing\n", "has no ranges"],
])("importing %j changes nothing", async (text, message) => {
  fs.writeFileSync(file, text);
  expect((await patina(`import ${file}`)).stderr).toContain(message);
  expect(await call("GET")).toMatchObject({ ranges: ["192.0.2.0/24"] });
});

test.each([
  ["PUT", {}, "only ranges"],
  ["PUT", { ranges: null }, "ranges: allowed"],
  ["PUT", { ranges: ["10.0.0.0/8", "10.0.0.0/33"] }, "ranges[1]"],
  ["PATCH", { ranges: [] }, "only add or remove"],
  ["PATCH", { remove: [7] }, "remove[0]"],
])("%s with %j is rejected", async (method, body, place) => {
  const places = [expect.stringContaining(place)];
  expect(await call(method, body)).toMatchObject({ status: 422, places });
});

test("the list holds 100,000 ranges and no more, and a small change writes one row", async () => {
  const ranges = Array.from(
    { length: 100_000 },
    (_, at) => `2001:db8:${(at >> 12) + 1}:${((at & 0xfff) + 1).toString(16)}:1111:2222:3333:0/112`,
  );
  expect(await call("PUT", { ranges })).toMatchObject({ status: 200 });
  const error = expect.stringContaining("the limit is 100000");
  expect(await call("PATCH", { add: ["10.0.0.1"] })).toMatchObject({ error });
  await call("PATCH", { remove: ranges.slice(0, 1) });
  expect(api.commits.at(-1)?.lastSeq).toBeLessThanOrEqual(1);
  expect(await call("GET")).toHaveProperty("ranges.length", 99_999);
});

test("another host's list is changed only with --take-over, which keeps its ranges", async () => {
  const body = ["UPDATE apps SET node_id = 'other'"];
  await api.call({ method: "POST", path: "/v1/transactions", headers: JSON_TYPE, body });
  expect((await patina("add 10.0.0.1")).stderr).toContain("owned by node other");
  expect((await patina("add 10.0.0.1 --take-over")).stdout).toContain("has 2 ranges");
  expect((await patina("add 10.0.0.2")).stdout).toContain("has 3 ranges");
});

function patina(words: string): ReturnType<typeof callPatina> {
  return callPatina(["blocklist", ...words.split(" "), "--api-addr", `127.0.0.1:${api.port}`]);
}

async function call(method: string, body?: unknown): Promise<object> {
  const response = await api.call({ method, path: "/v1/blocklist", headers: JSON_TYPE, body });
  return { ...(JSON.parse(response.text) as object), status: response.status };
}

const JSON_TYPE = { "content-type": "application/json" };
