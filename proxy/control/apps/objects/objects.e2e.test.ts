import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import type { StoredObject } from "#replica/store/write/objects.ts";
import { SERVICE_ADDRESS_FORM } from "./documents/service-address.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";

// Tests the object routes against the real server and store. The replica's node is named `here`.

let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});

afterEach(() => void api.commits.splice(0));
afterAll(() => api.stop());

test("PUT of a machine creates one version, and an identical PUT creates none", async () => {
  const first = await api.json("PUT", "/v1/machines/m1", MACHINE);
  expect(first).toEqual({ status: 200, body: { version: expect.any(Number), warnings: [] } });
  expect(api.commits.map((commit) => commit.version)).toEqual([first.body?.["version"]]);
  const again = await api.json("PUT", "/v1/machines/m1", MACHINE);
  expect(again).toEqual({ status: 200, body: { version: null, warnings: [] } });
  expect(api.commits).toHaveLength(1);
});

test("GET returns a machine as it was written, plus its owner", async () => {
  await api.json("PUT", "/v1/machines/m2", MACHINE);
  const { status, body } = await api.json("GET", "/v1/machines/m2");
  expect(status).toBe(200);
  expect(body).toEqual({ ...MACHINE, id: "m2", node: "here", updated_at: expect.any(Number) });
});

test("PUT replaces all of a machine's services and checks", async () => {
  await api.json("PUT", "/v1/machines/m3", MACHINE);
  const services = [{ ...MACHINE.services[0], name: "other", address: "192.0.2.7:99" }];
  await api.json("PUT", "/v1/machines/m3", { ...MACHINE, services, checks: [] });
  const { body } = await api.json("GET", "/v1/machines/m3");
  expect(body).toMatchObject({ services, checks: [] });
});

test.each([
  ["PUT", "/v1/apps/k8s:host:shop.test", {}],
  ["PATCH", "/v1/apps/k8s:host:shop.test", { set: { ip_allow: ["192.0.2.0/24"] } }],
  ["PUT", "/v1/hostnames/alias.test", { app: "k8s:host:shop.test" }],
])("%s %s warns that the Kubernetes source will revert the change", async (method, path, sent) => {
  await api.json("PUT", "/v1/apps/k8s:host:shop.test", {});
  const { status, body } = await api.json(method, path, sent);
  expect(status).toBe(200);
  expect(body?.["warnings"]).toEqual([expect.stringContaining("Kubernetes source, which reverts")]);
  await api.json("DELETE", "/v1/hostnames/alias.test");
  await api.json("DELETE", "/v1/apps/k8s:host:shop.test");
});

test("an unknown field is ignored with a warning that gives its path", async () => {
  const service = { ...MACHINE.services[0], weight: 3 };
  const sent = { ...MACHINE, colour: "red", services: [service] };
  const { status, body } = await api.json("PUT", "/v1/machines/m4", sent);
  expect(status).toBe(200);
  expect(body?.["warnings"]).toEqual([
    "services.0.weight: unknown field, ignored",
    "colour: unknown field, ignored",
  ]);
  expect((await api.json("GET", "/v1/machines/m4")).body).not.toHaveProperty("colour");
});

test.each(["10.0.0.1", "10.0.0.1:0", "10.0.0.1:70000", "example.org", "::1:80", "[::1]", ""])(
  "a machine with the service address %o is rejected entirely, and the error gives the field and the allowed format",
  async (address) => {
    const services = [MACHINE.services[0], { name: "bad", address }];
    const { status, body } = await api.json("PUT", "/v1/machines/bad", { ...MACHINE, services });
    expect(status).toBe(422);
    expect(body).toEqual({
      error: "the document is invalid",
      code: "API_INVALID_BODY",
      places: [
        `services.1.address: found ${JSON.stringify(address)}; allowed: ` + SERVICE_ADDRESS_FORM,
      ],
    });
    expect(api.commits).toEqual([]);
    expect((await api.json("GET", "/v1/machines/bad")).status).toBe(404);
    const rows = await api.query("SELECT count(*) FROM services WHERE machine_id = 'bad'");
    expect(rows.lines[1]).toEqual({ row: [1, [0]] });
  },
);

test("a 422 response lists every error in the document", async () => {
  const { status, body } = await api.json("PUT", "/v1/machines/bad", {
    app: "no spaces here",
    state: "up and running",
    services: [
      { name: "a", address: "nowhere", soft_limit: -1, hard_limit: "many" },
      { name: "b", address: "[2001:db8::1]:80", soft_limit: 1.5 },
    ],
    checks: [{ service: "a", name: "http", status: "fine" }],
  });
  expect(status).toBe(422);
  expect(body?.["places"]).toEqual([
    'app: found "no spaces here"; allowed: 1 to 128 letters, digits, . _ : -',
    'state: found "up and running"; allowed: a state, such as started or stopped',
    expect.stringMatching(/^services\.0\.address: found "nowhere"; allowed: an IP address/),
    "services.0.soft_limit: found -1; allowed: a whole number from 0 to 1000000000",
    'services.0.hard_limit: found "many"; allowed: a whole number from 0 to 1000000000',
    "services.1.soft_limit: found 1.5; allowed: a whole number from 0 to 1000000000",
    'checks.0.status: found "fine"; allowed: "passing", "warning", "critical"',
  ]);
});

test.each([
  ["nothing", undefined, 415],
  ["a list", [], 422],
  ["null", null, 422],
  ["a text", "machine", 422],
])("PUT with %s as the body is rejected", async (_what, body, status) => {
  const headers: Record<string, string> =
    body === undefined ? {} : { "content-type": "application/json" };
  const sent = body === undefined ? {} : { body: JSON.stringify(body) };
  const answer = await api.call({ method: "PUT", path: "/v1/machines/none", headers, ...sent });
  expect(answer.status).toBe(status);
  expect(answer.text).not.toBe("");
});

test("a UTF-8 byte-order mark is accepted, and a UTF-16 body gets an error that names the encoding", async () => {
  const put = (body: Buffer): Promise<{ status: number; text: string }> => {
    const headers = { "content-type": "application/json" };
    return api.call({ method: "PUT", path: "/v1/apps/marked", headers, body });
  };
  expect((await put(Buffer.from('\uFEFF{"name": "Marked"}'))).status).toBe(200);
  expect(await put(Buffer.from('\uFEFF{"name": "Marked"}', "utf16le"))).toMatchObject({
    status: 400,
    text: expect.stringContaining("the file is encoded as UTF-16 or UTF-32; save it as UTF-8"),
  });
});

test.each([
  ["nodes", { region: "ams" }],
  ["machines", { app: "shop", state: "started" }],
  ["apps", { name: "Shop" }],
  ["hostnames", { app: "shop" }],
])(
  "PUT and DELETE of a row in %s that another node owns return 409 and change nothing",
  async (kind, document) => {
    const key = kind === "hostnames" ? "hostname" : "id";
    const owner = kind === "nodes" ? "region" : "node_id";
    const insert = `INSERT INTO ${kind} (${key}, ${owner}) VALUES ('theirs', 'there')`;
    expect((await api.json("POST", "/v1/transactions", [insert])).status).toBe(200);
    api.commits.splice(0);
    for (const [method, body] of [["PUT", document] as const, ["DELETE", undefined] as const]) {
      const answer = await api.json(method, `/v1/${kind}/theirs`, body);
      expect(answer.status).toBe(409);
      expect(answer.body).toMatchObject({ code: "STORE_OWNER" });
    }
    expect(api.commits).toEqual([]);
    expect((await api.json("GET", `/v1/${kind}/theirs`)).status).toBe(200);
  },
);

test("DELETE removes a machine and its services, and a second DELETE returns 404", async () => {
  await api.json("PUT", "/v1/machines/gone", MACHINE);
  const { status, body } = await api.json("DELETE", "/v1/machines/gone");
  expect([status, body]).toEqual([200, { version: expect.any(Number) }]);
  expect((await api.json("GET", "/v1/machines/gone")).status).toBe(404);
  expect((await api.json("DELETE", "/v1/machines/gone")).status).toBe(404);
  const parts = "SELECT machine_id FROM services WHERE machine_id = 'gone'";
  expect((await api.query(parts)).lines).toHaveLength(2);
});

test("apps, hostnames and the local node can be written and read back", async () => {
  const node = { ...NODE, latitude: 52, longitude: 4.9 };
  expect((await api.json("PUT", "/v1/nodes/here", node)).status).toBe(200);
  expect((await api.json("GET", "/v1/nodes/here")).body).toMatchObject({ id: "here", ...node });
  await api.json("PUT", "/v1/apps/shop", { name: "Shop" });
  expect((await api.json("GET", "/v1/apps/shop")).body).toMatchObject({ name: "Shop" });
  await api.json("PUT", "/v1/hostnames/Shop.Example", { app: "shop" });
  expect((await api.json("GET", "/v1/hostnames/shop.example")).body).toMatchObject({ app: "shop" });
  expect((await api.json("GET", "/v1/hostnames/SHOP.example")).status).toBe(200);
  expect((await api.json("DELETE", "/v1/hostnames/SHOP.example")).status).toBe(200);
});

test("PUT warns when the service that receives requests is ambiguous or missing", async () => {
  const services = MACHINE.services.map((service) => ({ ...service, protocol: "http" }));
  const machine = { ...MACHINE, app: "two", services };
  const put = async (path: string, body: unknown): Promise<unknown> =>
    (await api.json("PUT", path, body)).body?.["warnings"];
  const unclear = expect.stringContaining("two-1 has several HTTP services (web, web6)");
  expect(await put("/v1/machines/two-1", machine)).toEqual([unclear]);
  expect(await put("/v1/hostnames/two.test", { app: "two" })).toEqual([unclear]);
  expect(await put("/v1/apps/two", { name: "Two" })).toEqual([unclear]);
  expect(await put("/v1/hostnames/two.test", { app: "two", service: "web" })).toEqual([]);
  expect(await put("/v1/machines/two-1", machine)).toEqual([]);
  expect(await put("/v1/hostnames/2.test", { app: "two" })).toEqual([unclear]);
  expect(await put("/v1/apps/two", { default_service: "web" })).toEqual([]);
  expect(await put("/v1/hostnames/2.test", { app: "two" })).toEqual([]);
  const missing = expect.stringContaining('two-1 has no HTTP service "wbe"');
  expect(await put("/v1/hostnames/2.test", { app: "two", service: "wbe" })).toEqual([missing]);
  expect(await put("/v1/apps/two", { default_service: "wbe" })).toEqual([missing]);
  expect(await put("/v1/machines/two-1", machine)).toEqual([missing]);
});

test("PUT warns when an app's machines have different services and none is selected", async () => {
  const put = async (id: string, name: string): Promise<unknown> => {
    const machine = {
      ...MACHINE,
      app: "mix",
      services: [{ name, address: "10.0.0.1:3002" }],
      checks: [],
    };
    return (await api.json("PUT", `/v1/machines/${id}`, machine)).body?.["warnings"];
  };
  expect([await put("mix-1", "api"), await put("mix-2", "api-v2")]).toEqual([[], []]);
  expect(await put("mix-3", "admin")).toEqual([
    expect.stringContaining("the app mix has several HTTP services (admin, api, api-v2)"),
  ]);
});

test("the backend of a site's path causes no warning about the app's default service", async () => {
  const services = [{ name: "site-path:api", address: "10.0.0.1:3001" }];
  await api.json("PUT", "/v1/machines/path-1", { ...MACHINE, app: "path", services });
  const written = await api.json("PUT", "/v1/apps/path", { default_service: "web" });
  expect(await api.json("GET", "/v1/machines/path-1")).toMatchObject({ body: { services } });
  expect(written.body?.["warnings"]).toEqual([]);
});

test("a hostname's service no longer applies after the hostname moves to another app", async () => {
  await api.json("PUT", "/v1/hostnames/moved.test", { app: "before", service: "web" });
  const serviceNow = async (): Promise<unknown> =>
    (await api.json("GET", "/v1/hostnames/moved.test")).body?.["service"];
  expect(await serviceNow()).toBe("web");
  // Move the hostname as a replica without the `service` column would.
  const move = "UPDATE hostnames SET app_id = 'after' WHERE hostname = 'moved.test'";
  await api.json("POST", "/v1/transactions", [move]);
  expect(await serviceNow()).toBeNull();
});

test("repeating a PUT that omits the service fields creates no new version", async () => {
  for (const [path, body, id] of [
    ["/v1/hostnames/same.test", { app: "same" }, "same.test"],
    ["/v1/apps/same", { name: "Same" }, undefined],
  ] as const) {
    await api.json("PUT", path, body);
    expect((await api.json("PUT", path, body)).body).toEqual({ id, version: null, warnings: [] });
  }
});

test("lists are paginated in ID order, and an invalid limit returns 400", async () => {
  for (const id of ["p1", "p2", "p3"]) await api.json("PUT", `/v1/apps/${id}`, { name: id });
  const first = await api.json("GET", "/v1/apps?after=p&limit=2");
  expect(idsOf(first.body, "apps")).toEqual(["p1", "p2"]);
  expect(first.body?.["next"]).toBe("p2");
  const second = await api.json("GET", "/v1/apps/?after=p2&limit=2");
  expect(idsOf(second.body, "apps").slice(0, 1)).toEqual(["p3"]);
  for (const limit of ["0", "-1", "x", "10001", ""]) {
    expect((await api.call({ path: `/v1/apps?limit=${limit}` })).status).toBe(400);
  }
});

test.each([
  ["a:b.c_d-e", 200],
  ["a%3Ab", 200],
  ["a".repeat(128), 200],
  ["a".repeat(129), 422],
  ["a%20b", 422],
  ["a%2Fb", 422],
  ["%00", 422],
  ["%C3%BC", 422],
  ["-a", 422],
  ["%zz", 400],
  ["a/b", 404],
  ["%27%3B%20DROP%20TABLE%20apps", 422],
])("PUT with the ID %s returns %i", async (id, status) => {
  const answer = await api.call({
    method: "PUT",
    path: `/v1/apps/${id}`,
    headers: { "content-type": "application/json" },
    body: "{}",
  });
  expect(answer.status).toBe(status);
});

test("the maximum soft_limit is accepted, and queries preserve 64-bit integers and reals", async () => {
  const services = [{ ...MACHINE.services[0], soft_limit: 1_000_000_000, hard_limit: 0 }];
  const put = await api.json("PUT", "/v1/machines/big", { ...MACHINE, services });
  expect(put.status).toBe(200);
  const headers = { "content-type": "application/json" };
  const raw = '["SELECT ?, -9223372036854775808, 1.0, 1e300", [9007199254740993]]';
  const { text } = await api.call({ method: "POST", path: "/v1/queries", headers, body: raw });
  expect(text).toContain('{"row":[1,[9007199254740993,-9223372036854775808,1.0,1e+300]]}');
});

test.each([
  ["/v1/machines/m1", "POST", "GET,PUT,DELETE"],
  ["/v1/machines", "PUT", "GET"],
  ["/v1/queries", "GET", "POST"],
  ["/v1/status", "POST", "GET"],
])("%s rejects %s with 405 and an Allow header", async (path, method, allow) => {
  const answer = await api.call({ method, path });
  const text = path === "/v1/queries" ? "" : expect.stringContaining('"code":"API_METHOD"');
  expect([answer.status, answer.headers["allow"], answer.text]).toEqual([405, allow, text]);
});

function idsOf(body: Record<string, unknown> | null, kind: string): string[] {
  return ((body?.[kind] ?? []) as StoredObject[]).map((one) => one.id);
}

const NODE = {
  actor: "3dd0d71a-1055-49b3-b889-32a4737075a7",
  region: "ams",
  kind: "edge",
  latitude: null,
  longitude: null,
  address: "[2001:db8::1]:8787",
};

const MACHINE = {
  app: "shop",
  region: "ams",
  state: "started",
  services: [
    {
      name: "web",
      address: "192.0.2.1:8080",
      protocol: "http",
      soft_limit: 20,
      hard_limit: 25,
    },
    {
      name: "web6",
      address: "[2001:db8::1]:8080",
      protocol: "tcp",
      soft_limit: 0,
      hard_limit: 0,
    },
  ],
  checks: [{ service: "web", name: "http", status: "passing" }],
};
