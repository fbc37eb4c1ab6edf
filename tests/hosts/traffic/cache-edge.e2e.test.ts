/** Tests the cache of a real edge with two data-plane threads, and everything that reports on it. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { LIMIT_MS, until } from "../../support/request-fixture.ts";

const REQUESTS = 1_000;
const PATIENT = { timeout: LIMIT_MS, interval: 250 };

test("1,000 concurrent misses reach the machine once per thread and are reported, and every thread serves the stored response", async () => {
  const stack = new TestStack();
  onTestFinished(() => stack.close());
  const proxy = {
    threads: 2,
    drain_wait_ms: 0,
    overload: { loop_delay_ms: 0 },
    access_log: "access.log",
  };
  const config = { proxy, cache: { response_bytes_max: 100 } };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  stack.defer(() => cluster.close());
  await cluster.start("edge");
  const edge = cluster.host("edge");
  let fetches = 0;
  let sharedFetches = 0;
  const allArrived = Promise.withResolvers<void>();
  const port = await stack.http(({ url }, response) => {
    response.setHeader("cache-control", "max-age=3600");
    if (url === "/shared") return void response.end(String((sharedFetches += 1)));
    if (url !== "/page") return void response.end("x".repeat(101));
    fetches += 1;
    void allArrived.promise.then(() => response.end("page"));
  });
  await until("the API listens", async () => (await edge.api("GET", "/v1/status")).status === 200);
  await edge.put("/v1/apps/shop", { settings: { cache: true } });
  await edge.put("/v1/hostnames/shop.test", { app: "shop" });
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  await edge.put("/v1/machines/shop-1", {
    app: "shop",
    region: "test",
    state: "started",
    services,
  });
  await until("the app is routed", async () => (await edge.request("shop.test")).status === 200);
  expect((await edge.request("shop.test")).headers["cache-status"]).toBe("Patina; fwd=uri-miss");
  const explain = async (query = "") =>
    (await edge.api("GET", `/v1/explain?url=http://shop.test/page${query}`)).text;
  expect(await explain()).toContain("miss, because no response is stored");

  const clients = [];
  while (clients.length < REQUESTS) clients.push(await stack.client({ port: edge.httpPort }));
  for (const client of clients) client.write("GET /page HTTP/1.1\r\nhost: shop.test\r\n\r\n");
  const metrics = async () => (await edge.api("GET", "/v1/metrics/apps?app=shop")).text;
  await expect.poll(metrics, PATIENT).toContain(`in_flight{app="shop"} ${REQUESTS}\n`);
  allArrived.resolve();
  const responses = await Promise.all(clients.map((client) => client.response()));
  expect(new Set(responses.map(({ body }) => body))).toEqual(new Set(["page"]));
  expect(fetches).toBeLessThanOrEqual(proxy.threads);

  const hits = REQUESTS - fetches;
  await expect
    .poll(metrics, PATIENT)
    .toContain(`cache_requests_total{app="shop",result="hit"} ${hits}\n`);
  for (const path of ["/v1/usage?app=shop", "/v1/apps/shop/traffic"])
    expect((await edge.api("GET", path)).text).toContain(`"cache_hits":${hits}`);
  const loggedHits = () =>
    readFileSync(join(edge.folder, "access.log"), "utf8").match(/"app":"shop".*"cache":"hit"/g)
      ?.length;
  await expect.poll(loggedHits, PATIENT).toBe(hits);
  await expect.poll(() => explain(), PATIENT).toContain("hit, fresh for");
  expect(await explain("&header=If-Match:*")).toContain("bypassed because of the header if-match");
  const command = ["explain", "http://shop.test/page", "--config", edge.configFile];
  await expect
    .poll(async () => (await callPatina(command)).stdout, PATIENT)
    .toMatch(/cache +hit, fresh/);

  await edge.request("shop.test", "/shared");
  await until("the response is stored", async () =>
    (await edge.api("GET", "/v1/explain?url=http://shop.test/shared")).text.includes("hit, fresh"),
  );
  for (const client of clients) client.write("GET /shared HTTP/1.1\r\nhost: shop.test\r\n\r\n");
  await Promise.all(clients.map((client) => client.response()));
  expect(sharedFetches).toBe(1);
});
