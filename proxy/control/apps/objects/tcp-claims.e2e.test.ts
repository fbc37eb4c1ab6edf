/** Tests port claims and TCP hostnames against the real API server and store. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";
import { confineToApp } from "../tokens/app-backend.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";

let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});
afterAll(() => api.stop());

test.each([
  [":5432", { app: "db", service: "pg" }, "db/tcp@pg"],
  ["db.test", { app: "db", service: "pg", tcp: "terminate", tls: "auto" }, "db/tcp@pg"],
  ["*.db.test", { app: "db", service: "pg", tcp: "passthrough" }, "db/tls@pg"],
])(
  "%s is returned as it was written, and stores a name that no service has",
  async (id, body, column) => {
    expect((await put(id, body)).body).toMatchObject({ warnings: [] });
    const { body: stored } = await api.json("GET", `/v1/hostnames/${id}`);
    expect(stored).toEqual({ ...body, id, node: "here", updated_at: expect.any(Number) });
    expect((await api.backend.get("hostnames", id))?.service).toBe(column);
  },
);

test.each([
  [":0", { app: "db", service: "pg" }, "id"],
  [":65536", { app: "db", service: "pg" }, "id"],
  [":05432", { app: "db", service: "pg" }, "id"],
  [":6000", { app: "db" }, "service"],
  [":6000", { app: "db", service: "pg", tcp: "terminate" }, "tcp"],
  [":6000", { app: "db", service: "pg", tls: "auto" }, "tls"],
  ["x.test", { app: "db", tcp: "terminate" }, "service"],
  ["x.test", { app: "db", service: "tcp@pg" }, "service"],
  ["x.test", { app: "db", service: "pg", tcp: "passthrough", tls: "auto" }, "tls"],
])("%s with %j is rejected because of %s", async (id, body, field) => {
  const places = [expect.stringMatching(`^${field}: `)];
  expect(await put(id, body)).toMatchObject({ status: 422, body: { places } });
});

test("a second app's claim is rejected with an alert until the first app releases the port", async () => {
  await put(":7000", { app: "first", service: "pg" });
  expect((await put(":7000", { app: "first", service: "other" })).status).toBe(200);
  for (const id of [":7000", ":7000?take_over=true"])
    expect((await put(id, { app: "second", service: "pg" })).status).toBe(409);
  const alert = { event: "port-conflict", port: ":7000", winner: "first", loser: "second" };
  expect(api.logLines.map((line) => JSON.parse(line))).toContainEqual(
    expect.objectContaining(alert),
  );
  await api.json("DELETE", "/v1/hostnames/:7000");
  expect((await put(":7000", { app: "second", service: "pg" })).status).toBe(200);
});

test("an app token can claim only a granted port that no other app has", async () => {
  await put(":8001", { app: "bank", service: "pg" });
  const hostnames = [":8000", ":8001", "*.shop.test"];
  const grant = { scope: "app", app: "shop", hostnames, networks: [], machine_prefix: "" } as const;
  const backend = confineToApp(api.backend, grant);
  const claim = (id: string) =>
    backend.put("hostnames", { id, appId: "shop", service: "shop/tcp@pg" });
  await expect(claim(":8000")).resolves.toMatchObject({ version: expect.any(Number) });
  await expect(claim(":8001")).rejects.toThrow("belongs to another app");
  await expect(claim(":8002")).rejects.toThrow("does not grant");
  await expect(backend.remove("hostnames", ":8001")).rejects.toThrow("belongs to another app");
});

test("a claim for a service that uses HTTP gets a warning", async () => {
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  await api.json("PUT", "/v1/machines/site-1", { app: "site", state: "started", services });
  const { body } = await put(":9000", { app: "site", service: "web" });
  expect(body?.["warnings"]).toEqual([expect.stringContaining("receives no connections")]);
});

test("patina hostnames adds and lists a TCP hostname", async () => {
  const patina = (words: string) =>
    callPatina([...words.split(" "), "--api-addr", `127.0.0.1:${api.port}`]);
  await patina("hostnames add mq.test --app mq --service amqp --tcp passthrough");
  expect((await patina("hostnames list --app mq")).stdout).toMatch(
    /mq\.test +mq +amqp \(TCP, passthrough\)/,
  );
});

function put(id: string, body: object) {
  return api.json("PUT", `/v1/hostnames/${id}`, body);
}
