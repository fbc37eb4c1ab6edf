/** Tests a session between a stand-in for the API server and a real store. */
import { afterEach, beforeEach, expect, onTestFinished, test } from "vitest";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { listPath, watchedKinds } from "./api-paths.ts";
import { ApiServerFixture } from "./api-server-fixture.ts";
import type { Kind } from "./core/resources.ts";
import { createObjectStore } from "./object-store.ts";
import { Session } from "./session.ts";
import { ruleTo, settingsOf, TranslatorFixture } from "./translator-fixture.ts";

let server: ApiServerFixture;
let replica: ApiFixture;
let cluster: TranslatorFixture;
let forbidden: Kind | null;
let isRunElsewhere: boolean;
/** The writes to the replica, and the statuses that the API server has received. */
let writes: string[];

beforeEach(async () => {
  [server, replica] = await Promise.all([ApiServerFixture.start(), ApiFixture.start()]);
  cluster = new TranslatorFixture()
    .gateway("infra/main")
    .services("a/web")
    .endpoints("a/web", ["10.0.0.1"]);
  cluster.route("a/shop", ["shop.test"], [ruleTo("web")]);
  [forbidden, writes, isRunElsewhere] = [null, [], false];
  server.handle = ({ url, body, reply }) => {
    if (body !== undefined)
      return (writes.push(`status ${url.pathname} ${JSON.stringify(body)}`), reply({}));
    const kind = watchedKinds(true).find((one) => listPath(one, {}).startsWith(`${url.pathname}?`));
    if (kind === forbidden) return reply({ message: "forbidden" }, 403);
    const items = [...cluster.objects].flatMap(([id, object]) =>
      id.startsWith(`${kind} `) ? object : [],
    );
    if (!url.searchParams.has("watch")) reply({ metadata: { resourceVersion: "1" }, items });
  };
});

afterEach(async () => {
  await server[Symbol.asyncDispose]();
  await replica.stop();
});

test("an annotation that has no effect becomes an Event of its Ingress", async () => {
  cluster.nginx("a/blog", "blog.test", ["/ web"], { "proxy-buffer-size": "8k" });
  startSession();
  await expect
    .poll(
      () => writes.find((text) => text.includes("/events") && text.includes("proxy-buffer-size")),
      { timeout: 30_000 },
    )
    .toContain('"kind":"Ingress","namespace":"a","name":"blog"');
});

function startSession(): Session {
  const { backend } = replica;
  const unused = () => Promise.reject(new Error("this test has no certificates"));
  const store = createObjectStore({
    backend: {
      ...backend,
      put: (kind, document, ...rest) => (
        writes.push(`put ${kind}`),
        backend.put(kind, document, ...rest)
      ),
      remove: (kind, ...rest) => (writes.push(`remove ${kind}`), backend.remove(kind, ...rest)),
    },
    certificates: {
      get: unused,
      putCertificate: unused,
      removeCertificate: unused,
      listImported: unused,
      withdraw: unused,
      adopt: () => undefined,
      isImportedBy: () => false,
    },
    hasEdgeKey: false,
    hasOtherRegions: unused,
    runsElsewhere: () => Promise.resolve(isRunElsewhere),
    node: "here",
    region: "ams",
  });
  const options = {
    store,
    settings: settingsOf(),
    kinds: watchedKinds(true),
    claims: {
      load: () => Promise.resolve(new Set<string>()),
      save: () => Promise.resolve(),
      problem: null,
    },
    mayWrite: () => true,
  };
  const session = new Session({ ...options, client: server.client });
  onTestFinished(() => session.stop());
  return session;
}

/** Runs a session until it has written the Gateway's status, and returns its writes to the replica. */
async function runSession(): Promise<string[]> {
  writes.length = 0;
  const session = startSession();
  await until("the status is written", () => writes.some((line) => line.includes("gateways/main")));
  await session.stop();
  return writes.filter((line) => !line.startsWith("status"));
}

test("objects are written so that each route has its machines, and statuses follow them", async () => {
  expect(await runSession()).toEqual(["put apps", "put machines", "put apps", "put hostnames"]);
  expect(writes.findIndex((line) => line.startsWith("status"))).toBe(4);
});

test("a restart writes nothing, apart from what has changed in the meantime", async () => {
  await runSession();
  expect(await runSession()).toEqual([]);
  cluster.endpoints("a/web", ["10.0.0.2"]);
  expect(await runSession()).toEqual(["put machines", "remove machines"]);
  cluster.delete("HTTPRoute a/shop");
  expect(await runSession()).toEqual([
    "remove hostnames",
    "remove machines",
    "remove apps",
    "remove apps",
  ]);
});

test("a Service's last terminating endpoint is removed only if another region runs the Service", async () => {
  await runSession();
  cluster.endpoints("a/web", ["10.0.0.1!"]);
  expect(await runSession()).toEqual([]);
  isRunElsewhere = true;
  expect(await runSession()).toEqual(["remove machines"]);
});

test("after a restart, the published apps show which namespace's Ingress holds a host", async () => {
  cluster.services("b/web").ingress("b/old", "b.test").ingress("a/new", "a.test");
  await runSession();
  cluster.ingress("b/old", "a.test");
  await runSession();
  expect(await replica.backend.get("apps", "k8s:host:a.test")).toMatchObject({
    name: expect.stringMatching(/Ingress in a\)$/),
  });
});

test("while one kind cannot be listed after a restart, nothing is written or removed, and the cause is reported", async () => {
  await runSession();
  [forbidden, writes.length] = ["Pod", 0];
  cluster.route("a/new", ["new.test"], [ruleTo("web")]);
  const session = startSession();
  await until("the problem is reported", () => session.problems().length > 0);
  expect(session.problems()).toEqual([
    expect.stringMatching(/kind Pod, so nothing is published or removed: status 403/),
  ]);
  forbidden = null;
  await until("the new route is published", () => writes.includes("put hostnames"));
  expect(writes.filter((line) => !line.startsWith("status"))).toEqual([
    "put apps",
    "put hostnames",
  ]);
});

test("a hostname of an app from elsewhere is neither replaced nor removed, and the route reports it", async () => {
  await replica.backend.put("hostnames", { id: "shop.test", appId: "legacy" });
  await runSession();
  expect(writes.find((line) => line.includes("httproutes/shop"))).toContain(
    "belongs to the app legacy",
  );
  cluster.delete("HTTPRoute a/shop");
  await runSession();
  expect(await replica.backend.get("hostnames", "shop.test")).toMatchObject({ appId: "legacy" });
});

test("a namespace's mistakes are warnings, and not problems of the source", async () => {
  await replica.backend.put("hostnames", { id: "shop.test", appId: "legacy" });
  cluster.route("a/typo", ["typo.test"], [ruleTo("missing")]);
  const session = startSession();
  await until("the routes are published", () => session.isCurrent);
  expect(session.problems()).toEqual([]);
  expect(session.warnings().join()).toContain("a/missing does not exist");
  expect(session.warnings().join()).toContain("belongs to the app legacy");
});
