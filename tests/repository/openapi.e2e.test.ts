/**
 * Checks the OpenAPI document that a real edge serves. Every operation is called, and its request and
 * response are validated against the document. A field that the document lacks fails the test too.
 */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Validator } from "@seriousme/openapi-schema-validator";
import { Ajv2020 } from "ajv/dist/2020.js";
import { afterAll, beforeAll, expect, test } from "vitest";
import { printOpenApiDocument } from "#proxy/control/openapi/openapi-document.ts";
import { SimulatedHost } from "#proxy/control/hosts/uplink/host-fixture.ts";
import { loadServices } from "#proxy/control/services.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { REPLICA_ROUTES } from "#replica/api/routes/replica-routes.ts";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { callPatina } from "../support/command-fixture.ts";
import { until } from "../support/request-fixture.ts";

interface Media {
  readonly schema: object;
  readonly "x-itemSchema"?: object;
}
interface OperationObject {
  readonly operationId: string;
  readonly summary: string;
  readonly parameters: readonly { readonly name: string }[];
  readonly requestBody?: { readonly content: Record<string, Media> };
  readonly responses: Record<
    string,
    { readonly content: Record<string, Media>; readonly headers?: object }
  >;
}
interface Document {
  readonly paths: Record<string, Record<string, OperationObject>>;
  readonly components: { readonly schemas: Record<string, { readonly properties?: object }> };
}

const ROUTES = [...REPLICA_ROUTES, ...(await loadServices()).flatMap(({ routes = [] }) => routes)];
const POISON = "poison";
const directory = mkdtempSync(join(tmpdir(), "patina-openapi-"));
const ajv = new Ajv2020({ strict: false, validateFormats: false });
/** The routes that have responded with 200. */
const succeeded = new Set<string>();
let cluster: Cluster;
let edge: TestHost;
let documentText: string;
/** The document, in which objects allow no fields except the listed ones. */
let document: Document;

beforeAll(async () => {
  const keyFile = join(directory, "edge.key");
  expect(await callPatina(["certs", "key", "create", keyFile])).toMatchObject({ code: 0 });
  const poison = { table: "machines", column: "region", value: POISON, at: "throw" };
  ({ cluster, edge } = await Cluster.pair({
    api: { authz: { "bearer-token": "root" } },
    certificates: { edge_key_file: keyFile },
    fault: { enabled: true, stall_row: poison },
    watchdog: { allow_fault_injection: true },
  }));
  await cluster.start("worker", "edge");
  documentText = await (await send("GET", "/v1/openapi.json")).text();
  document = JSON.parse(documentText, (_key, value) =>
    value?.type === "object" && value.properties
      ? { additionalProperties: false, ...value }
      : value,
  );
  ajv.addSchema({ components: document.components }, "document");
});

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

test("the served document is valid OpenAPI 3.1, and so are its schemas", async () => {
  const validator = new Validator();
  expect(await validator.validate(JSON.parse(documentText))).toEqual({ valid: true });
  expect(validator.version).toBe("3.1");
  for (const schema of Object.values(document.components.schemas)) {
    expect([ajv.validateSchema(schema), ajv.errors]).toEqual([true, null]);
  }
});

test("every route has a description, a unique operation ID, and the parameters that tokens may use", () => {
  const ids = new Set<string>();
  for (const { method, path, allow } of ROUTES) {
    const { operationId, summary, parameters } = document.paths[path]![method.toLowerCase()]!;
    expect(summary).not.toBe(`${method} ${path}`);
    ids.add(operationId);
    const names = parameters.map(({ name }) => name);
    // Some routes let tokens send the parameters of a list, and ignore or reject them.
    const allowed = Object.values(allow ?? {})
      .flat()
      .filter((name) => !["after", "limit", "app"].includes(name));
    expect(names).toEqual(expect.arrayContaining(allowed));
  }
  expect(ids.size).toBe(ROUTES.length);
});

test("the document lists every app setting", () => {
  expect(Object.keys(document.components.schemas["AppSettings"]!.properties!)).toEqual(
    APP_SETTINGS.names,
  );
});

test("a route without a description is listed with its path parameters and scopes", async () => {
  const routes = [{ method: "GET", path: "/v1/trial/{name}", allow: { read: [] } }] as const;
  const trial = JSON.parse(await printOpenApiDocument([{ name: "trial", routes }]));
  expect(await new Validator().validate(trial)).toEqual({ valid: true });
  expect(trial.paths["/v1/trial/{name}"].get).toMatchObject({
    parameters: [{ name: "name", in: "path" }],
    "x-token-scopes": ["admin", "read"],
  });
});

test("the requests and responses of every operation match the document", async () => {
  await call("GET /v1/openapi.json");
  const machine = await publishObjects();
  await useSql();
  await manageCertificates();
  await manageTokens();
  await fetchHostRequests();
  await readTraffic();
  await readQuarantine(machine);
  await applySet(machine);
  await removeObjects();
  const all = ROUTES.map(({ method, path }) => `${method} ${path}`);
  expect(all.filter((route) => !succeeded.has(route))).toEqual([]);
});

test.each<[number, string, unknown?]>([
  [400, "GET /v1/apps?limit=0"],
  [404, "GET /v1/apps/{none}"],
  [422, "PUT /v1/hostnames/{:80}", { app: "shop" }],
  [500, "POST /v1/transactions", ["DELETE FROM missing"]],
  [400, "POST /v1/queries", "SELECT * FROM missing"],
  [503, "GET /v1/health?gaps=-1"],
  [504, `GET /v1/wait?version=${"0".repeat(32)}:1&timeout=1ms`],
])("the %i response to %s matches the document", async (status, line, body) => {
  await call(line, body, status);
});

async function publishObjects(): Promise<object> {
  const { address } = await cluster.startMachine("shop");
  const settings = {
    via: false,
    body_timeout_ms: "1h",
    body_bytes_max: 1_000,
    queue_share: 0.5,
    preferred_regions: ["test"],
    request_headers: { "x-plan": "gold", "x-secret": null },
    routes: [
      {
        name: "old",
        match: { path_prefix: "/old" },
        replace_prefix: "/new",
        redirect: { status: 301 },
      },
    ],
  };
  await call("PUT /v1/apps/{shop}?strict=true", { name: "Shop", default_service: "web", settings });
  await call("PATCH /v1/apps/{shop}", { set: { via: true }, unset: ["queue_share"] });
  await call("PUT /v1/hostnames/{shop.test}?take_over=true", { app: "shop", tls: "off" });
  await call("PUT /v1/nodes/{edge}", { ...(await ownNode()), latitude: 52.3, longitude: 4.9 });
  const machine = {
    app: "shop",
    region: "test",
    state: "started",
    version: "v1",
    services: [{ name: "web", address, soft_limit: 10 }],
    checks: [
      { name: "reported", status: "passing" },
      {
        name: "probed",
        service: "web",
        type: "http",
        path: "/",
        interval: "1s",
        failure_threshold: 2,
      },
    ],
  };
  await call("PUT /v1/machines/{shop-1}", machine);
  await edge.routes("shop.test", "shop");
  await call("POST /v1/machines/{shop-1}/cordon");
  await call("POST /v1/machines/{shop-1}/drain?timeout=30s");
  const ids = { apps: "shop", hostnames: "shop.test", machines: "shop-1", nodes: "edge" };
  for (const [kind, id] of Object.entries(ids)) {
    await call(`GET /v1/${kind}/{${id}}`);
    expect((await call(`GET /v1/${kind}?limit=5`))[kind]).not.toEqual([]);
  }
  await call("POST /v1/drains?timeout=30s", { machines: ["shop-1"] });
  await call("POST /v1/machines/{shop-1}/uncordon");
  await call("POST /v1/hosts/{edge}/drain?confirm=true&timeout=30s");
  await call("POST /v1/hosts/{edge}/resume");
  await call("POST /v1/apps/{shop}/suspend?timeout=30s");
  await call("GET /v1/apps/{shop}/suspension");
  await call("POST /v1/apps/{shop}/resume");
  await call("POST /v1/apps/{shop}/remove?dry_run=true");
  await (
    await open("POST /v1/apps/{shop}/deploy?timeout=60s", { to: address })
  ).readUntil("result");
  await call("POST /v1/apps/{shop}/purge?wait=true&timeout=60s", { prefixes: ["/"] });
  await call("POST /v1/apps/{shop}/take-over");
  await call("POST /v1/hostnames/{shop.test}/take-over");
  await call("PUT /v1/blocklist", { ranges: ["192.0.2.0/24"] });
  await call("PATCH /v1/blocklist", { add: ["198.51.100.1"] });
  await call("GET /v1/blocklist");
  for (const path of ["/v1/grants/hosts/{r}", "/v1/grants/pools/{p}"]) {
    await call(`PUT ${path}`, { apps: ["shop"], networks: ["192.0.2.0/24"] });
    await call("GET /v1/grants");
    await call(`DELETE ${path}`);
  }
  const added = { has_added_app: true, has_added_grant: true, has_gaps: false };
  await call("PUT /v1/grants/hosts/{r}/approvals/{shop}", { ...added, hostnames: [], values: [] });
  await call("GET /v1/grants/approvals?app=shop&host=r");
  await call("DELETE /v1/grants/hosts/{r}/approvals/{shop}");
  return machine;
}

/** The host is connected to the worker, so the edge fetches the response from there, in several parts. */
async function fetchHostRequests(): Promise<void> {
  const set = { "error_pages.503": "é".repeat(20_000) };
  const apps = [{ app: "shop", set, unset: [], hostnames: [{ id: "shop.test", tls: "off" }] }];
  const credentials = await cluster.certifyRestricted("home");
  let host: SimulatedHost | undefined;
  await until("the worker accepts the host", () => {
    host = new SimulatedHost({
      member: cluster.host("worker").gossip,
      ca: cluster.authorityPem,
      credentials,
      onMessage: (message) =>
        message.kind === "describe" &&
        host?.send({ kind: "described", seq: message.seq, requests: { apps } }),
    });
    return host.accepted;
  });
  using _connection = host;
  await until("the edge has the lease", async () => {
    const response = await send("GET", "/v1/grants/hosts/home/requests");
    await response.text();
    return response.ok;
  });
  expect(await call("GET /v1/grants/hosts/{home}/requests?app=shop")).toMatchObject({ apps });
}

async function ownNode(): Promise<object> {
  const { actor, region, kind, address } = await call("GET /v1/nodes/{edge}");
  return { actor, region, kind, address };
}

async function useSql(): Promise<void> {
  const select = ["SELECT id, name, ? FROM apps WHERE id = 'shop'", [[1, 2]]];
  const subscription = await open("POST /v1/subscriptions", select);
  const id = subscription.headers.get("corro-query-id");
  const resumed = await open(`GET /v1/subscriptions/{${id}}?skip_rows=false`);
  const updates = await open("POST /v1/updates/{apps}");
  const rename = {
    query: "UPDATE apps SET name = :name WHERE id = 'shop'",
    named_params: { ":name": "New" },
  };
  const { actor_id, version } = await call("POST /v1/transactions", [rename]);
  for (const stream of [subscription, resumed]) await stream.readUntil("change");
  await updates.readUntil("notify");
  await (await open("POST /v1/queries", select)).readUntil("eoq");
  await call(`GET /v1/wait?version=${actor_id}:${version}`);
  await call("POST /v1/table_stats", { tables: ["apps", "missing"] });
  expect((await call("GET /v1/status")).members).not.toEqual([]);
  await until("a peer's change has arrived", async () => {
    await cluster.host("worker").put("/v1/apps/other", { name: String(performance.now()) });
    return (await send("GET", "/v1/health")).ok;
  });
  await call("GET /v1/health");
}

async function manageCertificates(): Promise<void> {
  const issuer = await makeCustomCertificate({ subject: "CN=Intermediate" });
  const leaf = await makeCustomCertificate({ subject: "CN=shop", issuer, names: ["shop.test"] });
  await call("PUT /v1/certificates/{shop.test}", {
    certificate: leaf.pem + issuer.pem,
    key: leaf.keyPem,
  });
  // Only a certificate from ACME can be renewed, so the uploaded one is copied.
  await call("POST /v1/transactions", [
    "INSERT INTO patina_certificates SELECT name, 'acme', record FROM patina_certificates WHERE kind = 'uploaded'",
  ]);
  await call("POST /v1/certificates/{shop.test}/renew");
  await call("GET /v1/certificates/{shop.test}");
  await call("GET /v1/certificates");
  await call("DELETE /v1/certificates/{shop.test}?source=acme");
  await call("POST /v1/certificates/-/reseal");
  await call("PUT /v1/hostnames/{nas.lan}", { app: "nas", tls: "internal" });
  await until(
    "the internal CA exists",
    async () => (await send("GET", "/v1/certificates/-/root")).ok,
  );
  await call("GET /v1/certificates/-/root");
  await call("DELETE /v1/hostnames/{nas.lan}");
}

async function manageTokens(): Promise<void> {
  await call("POST /v1/tokens", { name: "reader", scope: "read", expires_in: "1d" });
  await call("POST /v1/tokens", {
    name: "ci",
    scope: "app",
    app: "shop",
    hostnames: ["shop.test"],
  });
  await call("GET /v1/tokens");
  await call("DELETE /v1/tokens/{ci}");
  await call("GET /v1/tokens/{ci}/history");
  await call("POST /v1/tokens/-/confirm");
}

async function readTraffic(): Promise<void> {
  await edge.routes("shop.test", "shop");
  await using broken = createServer((socket) => socket.resetAndDestroy()).listen(0, "127.0.0.1");
  await once(broken, "listening");
  const address = `127.0.0.1:${(broken.address() as AddressInfo).port}`;
  const services = [{ name: "web", address }];
  await call("PUT /v1/machines/{broken}", { app: "broken", state: "started", services });
  await call("PUT /v1/hostnames/{broken.test}", { app: "broken" });
  await edge.refuses("broken.test", 502);
  const failed = async () => (await call("GET /v1/requests?kind=failed&app=broken")).requests;
  await until("the request is recorded", async () => (await failed()).length > 0);
  await call(`GET /v1/requests/{${(await failed())[0].id}}`);
  for (const view of ["detail", "handover", "machines", "traffic"])
    await call(`GET /v1/apps/{shop}/${view}`);
  for (const path of ["whoami", "search?q=sh", "usage", "metrics/apps?app=shop", "history"])
    await call(`GET /v1/${path}`);
  for (const path of ["search?q=sh&quick=true", "search?after=", "regions?limit=1"])
    await call(`GET /v1/${path}`);
  for (const url of ["shop.test", "http://shop.test/old", "unknown.test"])
    await call(`GET /v1/explain?url=${url}`);
}

async function readQuarantine(machine: object): Promise<void> {
  await call("PUT /v1/machines/{shop-2}", { ...machine, region: POISON });
  const entries = async () => (await call("GET /v1/quarantine")).entries;
  await until("the change is in quarantine", async () => {
    // The status is 503 while the table thread is being replaced.
    return (await (await send("GET", "/v1/quarantine")).text()).includes("shop-2");
  });
  await edge.logged("table-replaced");
  expect((await call("GET /v1/stalls")).stalls).not.toEqual([]);
  await call("GET /v1/fleet");
  await call(`POST /v1/quarantine/{${(await entries())[0].id}}/release`);
}

async function applySet(machine: object): Promise<void> {
  await call("POST /v1/lookups", {
    apps: ["shop"],
    hostnames: ["shop.test"],
    machines: ["shop-2"],
  });
  await call("PUT /v1/dry-run/apps/{trial}?strict=true", {});
  await call("PUT /v1/dry-run/hostnames/{trial.test}?hostnames=1", { app: "trial" });
  await call("PUT /v1/dry-run/machines/{trial-1}", machine);
  await call("DELETE /v1/dry-run/machines/{shop-2}");
  const objects = [{ kind: "apps", id: "shop", digests: ["x".repeat(22)] }];
  for (const prefix of ["/v1/dry-run", "/v1"]) await call(`PATCH ${prefix}/sets/{ci}`, { objects });
  await call("GET /v1/sets/{ci}");
  for (const prefix of ["/v1/dry-run", "/v1"])
    await call(`DELETE ${prefix}/sets/{ci}/{apps}/{shop}`);
}

async function removeObjects(): Promise<void> {
  for (const path of ["machines/{shop-2}", "hostnames/{shop.test}", "apps/{shop}", "nodes/{edge}"])
    await call(`DELETE /v1/${path}`);
}

/** Sends a request like `open`, validates the complete response, and returns its JSON. */
// oxlint-disable-next-line typescript/no-explicit-any -- the document describes the type
async function call(line: string, body?: unknown, status = 200): Promise<any> {
  const { response, content } = await exchange(line, body, status);
  const type = response.headers.get("content-type")!.split(";")[0]!;
  const value: unknown =
    type === "application/json" ? await response.json() : await response.text();
  expect(Object.keys(content), line).toContain(type);
  expectValid(line, content[type]!.schema, value);
  return value;
}

/** Opens a stream, whose lines are validated as they are read. */
async function open(line: string, body?: unknown) {
  const { response, content } = await exchange(line, body, 200);
  const schema = content["application/x-ndjson"]!["x-itemSchema"]!;
  const readUntil = async (lastKey: string): Promise<void> => {
    let rest = "";
    for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
      const lines = (rest + text).split("\n");
      rest = lines.pop()!;
      const events = lines.map((one) => JSON.parse(one) as object);
      for (const event of events) expectValid(line, schema, event);
      if (events.some((event) => lastKey in event)) return;
    }
    throw new Error(`${line} ended without a line for ${lastKey}`);
  };
  return { headers: response.headers, readUntil };
}

/** Validates and sends a request such as `GET /v1/apps/{shop}`, in which braces mark path parameters. */
async function exchange(line: string, body: unknown, status: number) {
  const [method = "", target = ""] = line.split(" ");
  const [written = "", query] = target.split("?");
  const blank = (text: string): string => text.replaceAll(/\{.*?\}/g, "{}");
  const path = Object.keys(document.paths).find((one) => blank(one) === blank(written))!;
  const { parameters, requestBody, responses } = document.paths[path]![method.toLowerCase()]!;
  expect(parameters.map(({ name }) => name)).toEqual(
    expect.arrayContaining([...new URLSearchParams(query).keys()]),
  );
  expect(requestBody === undefined, line).toBe(body === undefined);
  if (requestBody) expectValid(line, requestBody.content["application/json"]!.schema, body);
  const response = await send(method, target.replaceAll(/[{}]/g, ""), body);
  if (response.status !== status)
    throw new Error(`${line}: ${response.status} ${await response.text()}`);
  const described =
    responses[status] ?? responses[`${Math.floor(status / 100)}XX`] ?? responses["default"]!;
  for (const name of Object.keys(described.headers ?? {}))
    expect(response.headers.has(name), line).toBe(true);
  if (status === 200) succeeded.add(`${method} ${path}`);
  return { response, content: described.content };
}

function expectValid(line: string, schema: object, value: unknown): void {
  const validate = ajv.compile(JSON.parse(JSON.stringify(schema).replaceAll('"#/', '"document#/')));
  expect(
    validate(value) ? [] : validate.errors,
    `${line}: ${JSON.stringify(value).slice(0, 500)}`,
  ).toEqual([]);
}

function send(method: string, path: string, body?: unknown): Promise<Response> {
  return fetch(`http://${edge.apiAddress}${path}`, {
    method,
    headers: { authorization: "Bearer root", "content-type": "application/json" },
    body: JSON.stringify(body) ?? null,
  });
}

test("no schema is a union with the empty string, which generated Python clients mishandle", async () => {
  expect(await (await send("GET", "/v1/openapi.json")).text()).not.toMatch(/"const":\s*""/);
});
