/** Tests listing by owner and batched publishing against a real API and store, whose node is `here`. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { listObjects } from "../client/objects-client.ts";
import { apply } from "./apply/apply.ts";
import { list as listHostnames } from "./hostnames.ts";

let api: ApiFixture;
beforeAll(async () => void (api = await ApiFixture.start()));
afterEach(() => void vi.restoreAllMocks());
afterAll(() => api.stop());

test.each([
  ["apps", "id", 30],
  ["hostnames", "hostname", 2_100],
  ["machines", "id", 300],
] as const)(
  "listing the %s of one owner reads only those from the store",
  async (kind, key, count) => {
    const sql = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count})
    INSERT INTO ${kind} (${key}, node_id) SELECT 'n' || (10000 + i), iif(i IN (1, 2001, 2002, ${count}), 'a', 'b') FROM n`;
    expect((await api.json("POST", "/v1/transactions", [sql])).status).toBe(200);
    const ids = [1, 2_001, 2_002, count].filter((at) => at <= count).map((at) => `n${10_000 + at}`);
    const reads = vi.spyOn(api.store, "listObjects");
    expect(await listObjects(target(), kind, { node: "a" })).toMatchObject(
      ids.map((id) => ({ id })),
    );
    expect(reads.mock.settledResults.flatMap(({ value }) => value)).toHaveLength(ids.length);
    const { body } = await api.json("GET", `/v1/${kind}?node=a&limit=1&after=${ids[0]}`);
    expect(body).toMatchObject({ [kind]: [{ id: ids[1] }], next: ids[1] });
  },
);

test("apply publishes a large file in batches, and starts no batch after a rejected object", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-apply-"));
  const file = join(directory.path, "all.json");
  const apps = Array.from({ length: 60 }, (_, at) => ({ id: `app-${at}`, name: "new" }));
  const hostnames = apps.map(({ id }) => ({ id: `${id}.test`, app: id }));
  writeFileSync(file, JSON.stringify({ apps, hostnames }));
  const countOwn = async (kind: string) =>
    (await listObjects(target(), kind, { node: "here" })).length;
  vi.spyOn(process.stdout, "write").mockReturnValue(true);
  await api.json("POST", "/v1/transactions", [
    "INSERT INTO apps (id, node_id) VALUES ('app-3', 'b')",
  ]);
  await expect(apply(file, target(), {})).rejects.toThrow("app app-3: the API returned 409");
  expect([await countOwn("apps"), await countOwn("hostnames")]).toEqual([31, 0]);
  await api.json("POST", "/v1/transactions", ["DELETE FROM apps WHERE id = 'app-3'"]);
  await apply(file, target(), {});
  expect([await countOwn("apps"), await countOwn("hostnames")]).toEqual([60, 60]);
});

test("apply warns about the access rules that it weakens, and not about those that it adds", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-apply-"));
  const file = join(directory.path, "staff.json");
  vi.spyOn(process.stdout, "write").mockReturnValue(true);
  const stderr = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  for (const settings of [{}, { ip_allow: ["10.0.0.0/8"] }, { via: true }]) {
    writeFileSync(file, JSON.stringify({ apps: [{ id: "staff", settings }] }));
    await apply(file, target(), {});
  }
  expect(stderr.mock.calls.flat().filter((line) => String(line).includes("weakens"))).toEqual([
    "app staff: this change removes or weakens ip_allow\n",
  ]);
});

test("a list shows 200 rows on a terminal, and all of them in a pipe or as JSON", async () => {
  await api.json("POST", "/v1/transactions", [
    `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1200)
    INSERT INTO hostnames (hostname, app_id) SELECT 'z' || i || '.many', 'wide' FROM n`,
  ]);
  const { isTTY, columns } = process.stdout;
  onTestFinished(() => void Object.assign(process.stdout, { isTTY, columns }));
  const output = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  const remarks = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  const count = async (isTerminal: boolean, json: boolean) => {
    Object.assign(process.stdout, { isTTY: isTerminal, columns: 80 });
    output.mockClear();
    await listHostnames({ ...target(), app: "wide", json });
    return output.mock.calls.join("").match(/\.many/g)?.length;
  };
  expect([await count(true, false), await count(false, false), await count(true, true)]).toEqual([
    200, 1_200, 1_200,
  ]);
  expect(remarks.mock.calls.join("").match(/only the first 200/g)).toHaveLength(1);
});

test("the block list can be filtered and paged", async () => {
  await api.json("PUT", "/v1/blocklist", {
    ranges: ["203.0.113.9", "198.51.100.1", "203.0.113.1"],
  });
  const { body } = await api.json("GET", "/v1/blocklist?prefix=203.&limit=1");
  const first = expect.stringContaining("203.0.113.1");
  expect(body).toMatchObject({ ranges: [first], next: first });
});

function target() {
  return { apiAddr: `127.0.0.1:${api.port}` };
}
