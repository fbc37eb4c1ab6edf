/**
 * Tests cache purges with real processes. Amsterdam has a worker host and two edges, Sydney has one edge,
 * and the app runs only in Amsterdam.
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const EDGES = ["ams-1", "ams-2", "syd-1"];
const ROOT_TOKEN = "root-token-of-the-worker";
const stack = new TestStack();
/** The version of the app's content, which is the body of each response. */
let version = 0;
let cluster: Cluster;
let worker: TestHost;
let edges: TestHost[];
let machine: object;

beforeAll(async () => {
  const listeners = await globalListeners(EDGES.length);
  const workerConfig = {
    replica: { region: "ams" },
    api: { authz: { "bearer-token": ROOT_TOKEN } },
    cache: { purges_per_minute: 200 },
  };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: workerConfig },
    ...EDGES.map((name, at) => ({
      name,
      kind: "edge" as const,
      bootstrap: name === "syd-1" ? [] : ["worker"],
      config: { replica: { region: name.slice(0, 3) }, global: listeners[at]!.section },
    })),
  ]);
  await cluster.start("worker", ...EDGES);
  [worker, edges] = [cluster.host("worker"), EDGES.map((name) => cluster.host(name))];
  const port = await stack.http(({ url = "" }, response) => {
    const tag = `group-${url.split("/")[1]}`;
    response.writeHead(200, { "cache-control": "max-age=3600", "cache-tag": tag });
    response.end(String(version));
  });
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  machine = { region: "ams", state: "started", services };
  for (const app of ["shop", "blog"]) {
    await callWorker("PUT", `/v1/apps/${app}`, { name: app, settings: { cache: true } });
    await callWorker("PUT", `/v1/hostnames/${app}.test`, { app });
    await callWorker("PUT", `/v1/machines/${app}`, { ...machine, app });
    for (const edge of edges) await edge.routes(`${app}.test`, "0");
  }
  await until("every edge confirms a purge", async () => {
    const { body } = await callWorker("POST", "/v1/apps/shop/purge?wait=true", { all: true });
    return body.edges?.filter(({ state }) => state === "confirmed").length === EDGES.length;
  });
});

afterAll(async () => {
  await cluster.close();
  await stack.close();
});

const URLS = [
  "shop.test/a/1",
  "shop.test/a/1?q",
  "shop.test/a/2",
  "shop.test/b/1",
  "blog.test/a/1",
];

test.each([
  [["--url", "https://shop.test/a/1"], ["shop.test/a/1"]],
  [["--prefix", "/a/"], URLS.slice(0, 3)],
  [["--tag", "group-b"], ["shop.test/b/1"]],
  [["--all"], URLS.slice(0, 4)],
])("patina cache purge %j removes only those responses, in every region", async (flags, purged) => {
  await fillCaches(URLS);
  const words = ["cache", "purge", "shop", ...flags, "--timeout", "60s"];
  const { code, stdout } = await callPatina([...words, "--config", worker.configFile]);
  expect({ code, stdout }).toEqual({
    code: 0,
    stdout: expect.stringMatching(/ams-1\s+confirmed\s+ams-2\s+confirmed\s+syd-1\s+confirmed/),
  });
  for (const edge of edges) expect(await freshOf(edge, URLS)).toEqual(purged);
});

test("concurrent purges from four hosts all apply", async () => {
  const urls = Array.from({ length: 13 }, (_, at) => `shop.test/concurrent/${at}`);
  await fillCaches(urls);
  const hosts = [worker, ...edges];
  const results = await Promise.all(
    urls.slice(1).map((url, at) => purge(hosts[at % hosts.length]!, { urls: [url] }, WAIT)),
  );
  expect(results.map(({ status }) => status)).toEqual(urls.slice(1).map(() => 200));
  for (const edge of edges) expect(await freshOf(edge, urls)).toEqual(urls.slice(1));
});

test("a burst of purges removes only the named URLs, in every region", async () => {
  const urls = ["shop.test/burst/0", "shop.test/burst/59", "shop.test/kept"];
  await fillCaches(urls);
  await Promise.all(
    Array.from({ length: 60 }, (_, at) => purge(edges[1]!, { urls: [`/burst/${at}`] })),
  );
  await purge(edges[1]!, { urls: ["/burst/last"] }, WAIT);
  for (const edge of edges) {
    await until("the burst has arrived", async () => {
      return (await freshOf(edge, urls)).length >= 2;
    });
    expect(await freshOf(edge, urls)).toEqual(urls.slice(0, 2));
  }
});

test("with purge_on_deploy, a new version purges the app in every region", async () => {
  const urls = ["news.test/"];
  await callWorker("PUT", "/v1/apps/news", { settings: { cache: { purge_on_deploy: true } } });
  await callWorker("PUT", "/v1/hostnames/news.test", { app: "news" });
  await callWorker("PUT", "/v1/machines/news", { ...machine, app: "news" });
  for (const edge of edges) await edge.routes("news.test", String(version));
  // Each edge in Amsterdam also purges the app once when it first reads its versions.
  for (const deployed of [["v1"], ["v2"], ["v3"], ["v4", "v3"]]) {
    await fillCaches(urls);
    for (const name of deployed)
      await callWorker("PUT", "/v1/machines/news", { ...machine, app: "news", version: name });
    for (const edge of edges) {
      await until(
        "the edge has purged the app",
        async () => (await freshOf(edge, urls)).length === 1,
      );
    }
  }
});

test.each([
  ["one.test", "one.test"],
  ["*.wild.test", "a.wild.test"],
  ["**.deep.test", "a.b.deep.test"],
])(
  "every edge drops the responses of %s when it is removed, without a purge row",
  async (hostname, host) => {
    const path = `/v1/hostnames/${encodeURIComponent(hostname)}`;
    const urls = [`${host}/`, "shop.test/kept"];
    const purgeRows = async (): Promise<string> => {
      const sql =
        "SELECT count(*), group_concat(record) FROM patina_cache_purges WHERE app_id = 'shop'";
      return (await callPatina(["query", sql, "--config", worker.configFile])).stdout;
    };
    await callWorker("PUT", path, { app: "shop" });
    for (const edge of edges) await edge.routes(host, String(version));
    await fillCaches(urls);
    const before = await purgeRows();
    expect((await worker.api("DELETE", path)).status).toBe(200);
    await untilStatus(host, 404);
    await callWorker("PUT", path, { app: "shop" });
    await untilStatus(host, 200);
    for (const edge of edges) expect(await freshOf(edge, urls)).toEqual([`${host}/`]);
    expect([before !== "", await purgeRows()]).toEqual([true, before]);
  },
);

test("an edge drops a hostname's responses if it receives the removal and the addition as one change", async () => {
  await callWorker("PUT", "/v1/hostnames/quick.test", { app: "shop" });
  await untilStatus("quick.test", 200);
  await fillCaches(["quick.test/"]);
  const { status } = await callWorker("POST", "/v1/transactions", [
    "DELETE FROM hostnames WHERE hostname = 'quick.test'",
    "INSERT INTO hostnames (hostname, app_id, updated_at) VALUES ('quick.test', 'shop', 1)",
  ]);
  expect(status).toBe(200);
  for (const edge of edges.slice(0, 2))
    await until(
      "the edge has dropped the response",
      async () => (await freshOf(edge, ["quick.test/"])).length === 1,
    );
});

test("an app token purges its own app, and no other", async () => {
  const grant = { name: "blog", scope: "app", app: "blog" };
  const { token = "" } = (await callWorker("POST", "/v1/tokens", grant)).body;
  await fillCaches(URLS);
  const denied = await callWorker("POST", `/v1/apps/shop/purge${WAIT}`, { all: true }, token);
  expect(denied).toMatchObject({ status: 403, body: { code: "TOKEN_SCOPE" } });
  const body = { urls: URLS, prefixes: ["shop.test"], tags: ["group-b"] };
  expect((await callWorker("POST", `/v1/apps/blog/purge${WAIT}`, body, token)).status).toBe(200);
  for (const edge of edges) expect(await freshOf(edge, URLS)).toEqual(["blog.test/a/1"]);
});

test("a purge of an unknown app has a warning", async () => {
  const { body } = await callWorker("POST", "/v1/apps/shpo/purge", { all: true });
  expect(body.warnings).toEqual([expect.stringContaining("no app named shpo")]);
});

test("an edge that was unreachable applies the purges that it missed, and keeps the rest", async () => {
  await fillCaches(URLS);
  // This edge is also the first to copy its region's purges to the global cluster.
  const [absent, ...others] = edges as [TestHost, ...TestHost[]];
  const pid = absent.edgePid();
  absent.signal("SIGSTOP");
  process.kill(pid, "SIGSTOP");
  try {
    const early = await purge(worker, { urls: [URLS[0]] }, "?timeout=1ms");
    expect(early).toMatchObject({ status: 504, body: { code: "PURGE_TIMEOUT" } });
    const { body } = await purge(worker, { urls: [URLS[1]] }, WAIT);
    expect(body.edges?.map(({ state }) => state)).toEqual(["down", "confirmed", "confirmed"]);
    const words = ["cache", "purge", "shop", "--url", "/none", "--require-all", "--timeout", "1s"];
    const strict = await callPatina([...words, "--config", worker.configFile]);
    expect([strict.code === 0, strict.stderr]).toEqual([false, expect.stringContaining("ams-1")]);
    await purge(others[1]!, { tags: ["group-b"] }, WAIT);
  } finally {
    process.kill(pid, "SIGCONT");
    absent.signal("SIGCONT");
  }
  const purged = [URLS[0], URLS[1], URLS[3]];
  for (const edge of edges) {
    await until(`${edge.options.name} has applied the purges`, async () => {
      return (await freshOf(edge, URLS)).length >= purged.length;
    });
    expect(await freshOf(edge, URLS)).toEqual(purged);
  }
});

test("an app that purges without pause is limited, and other apps are not", async () => {
  await fillCaches(["blog.test/last"]);
  await callWorker("POST", "/v1/apps/blog/purge", { urls: ["/last"] });
  const flood = { urls: Array.from({ length: 8 }, (_, at) => `/${at}${"x".repeat(900)}`) };
  let response;
  do response = await callWorker("POST", "/v1/apps/blog/purge", flood);
  while (response.status === 200);
  expect(response).toMatchObject({ status: 429, body: { code: "PURGE_RATE" } });
  expect((await purge(worker, { urls: ["/other"] })).status).toBe(200);
  for (const edge of edges) {
    await until("the first purge has been applied", async () => {
      return (await freshOf(edge, ["blog.test/last"])).length === 1;
    });
  }
});

const WAIT = "?timeout=60s";

interface ResponseBody {
  readonly edges?: readonly { readonly state: string }[];
  readonly warnings?: readonly string[];
  readonly token?: string;
}

/** Makes every edge cache the URLs, and then changes the app's content. */
async function fillCaches(urls: readonly string[]): Promise<void> {
  const freshOfAll = async () =>
    (await Promise.all(edges.map((edge) => freshOf(edge, urls)))).flat();
  await until("every edge has cached the URLs", async () => {
    await freshOfAll();
    version += 1;
    return (await freshOfAll()).length === 0;
  });
}

async function untilStatus(host: string, status: number): Promise<void> {
  for (const edge of edges)
    await until(
      `${host} has the status ${status}`,
      async () => (await edge.request(host, "/probe")).status === status,
    );
}

/** Returns the URLs for which an edge responds with the app's current content. */
async function freshOf(edge: TestHost, urls: readonly string[]): Promise<string[]> {
  const fresh: string[] = [];
  for (const url of urls) {
    const at = url.indexOf("/");
    const { status, text } = await edge.request(url.slice(0, at), url.slice(at));
    expect(status).toBe(200);
    if (text === String(version)) fresh.push(url);
  }
  return fresh;
}

function purge(host: TestHost, body: object, query = "") {
  return call(host, {
    method: "POST",
    path: `/v1/apps/shop/purge${query}`,
    body,
    token: ROOT_TOKEN,
  });
}

function callWorker(method: string, path: string, body: object, token = ROOT_TOKEN) {
  return call(worker, { method, path, body, token });
}

async function call(
  host: TestHost,
  { method, path, body, token }: { method: string; path: string; body: object; token: string },
): Promise<{ status: number; body: ResponseBody }> {
  const headers = host === worker ? { authorization: `Bearer ${token}` } : host.authorization;
  const response = await send(host.ports.api, path, {
    method,
    headers,
    body: JSON.stringify(body),
  });
  return { status: response.status, body: JSON.parse(response.text) as ResponseBody };
}
