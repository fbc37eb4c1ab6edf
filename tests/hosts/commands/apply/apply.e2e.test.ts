/** Tests `patina apply` as a pipeline uses it: dry runs, named sets, app tokens and several hosts. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { LIMIT_MS } from "../../../support/request-fixture.ts";
import { type Applied, Pipeline, type RunOptions } from "./pipeline-fixture.ts";

const HASH = "$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG";
const POLL = { timeout: LIMIT_MS };
let ci: Pipeline;
let backend: string;

beforeAll(async () => {
  ci = await Pipeline.start();
  backend = await ci.startBackend("hello");
}, 3 * LIMIT_MS);
afterAll(() => ci[Symbol.asyncDispose]());

describe("a dry run", () => {
  /** Each case prepares the cluster for an app, and returns the file and the options of a run that must fail. */
  const REJECTED: Record<string, [RegExp, (app: string) => Promise<[object, RunOptions?]>]> = {
    "another host owns the app": [
      /STORE_OWNER/,
      async (app) => {
        await ci.cluster.call("worker-1", `PUT /v1/apps/${app}`, { body: { name: "old" } });
        return [{ apps: [{ id: app, name: "new" }] }, { token: hostToken("first") }];
      },
    ],
    "the token is read-only": [
      /scope "read" cannot PUT/,
      async (app) => {
        const token = await ci.cluster.createToken({ name: app, scope: "read" });
        return [{ apps: [{ id: app }] }, { token }];
      },
    ],
    "the token does not grant a hostname": [
      /does not grant the hostname/,
      async (app) => [
        sites(site(app, { hostnames: [`${app}.test`, "bank.test"] })),
        await asApp(app),
      ],
    ],
    "the token does not grant the port": [
      /does not grant the port/,
      async (app) => [sites(site(app)), await asApp(app, { loopback_ports: ["1"] })],
    ],
    "a setting is reserved": [
      /only an admin token can set/,
      async (app) => [sites(site(app, { body_bytes_max: 1 })), await asApp(app)],
    ],
    "earlier hostnames of the run fill the quota": [
      /hostname c\..*quota of 2 hostnames/,
      async (app) => {
        const hostnames = ["a", "b", "c"].map((name) => `${name}.${app}.test`);
        return [sites(site(app, { hostnames })), await asApp(app, { hostnames_max: 2 })];
      },
    ],
    "earlier machines of the run fill the quota": [
      /quota of 1 machines/,
      async (app) => {
        const backends = [await ci.startBackend(app), await ci.startBackend(app)];
        return [sites(site(app, { backends })), await asApp(app, { machines_max: 1 })];
      },
    ],
    "another app has the hostname": [
      /belongs to another app/,
      async (app) => {
        await ci.call(`PUT /v1/hostnames/${app}.test`, { app: "rival" });
        return [sites({ app, hostnames: `${app}.test`, redirect: "a.test" }), await asApp(app)];
      },
    ],
    "another app has the backend": [
      /leads to a backend of another app/,
      async (app) => {
        await ci.apply(sites(site("neighbour")));
        return [sites(site(app)), await asApp(app)];
      },
    ],
    "another app has the port": [
      /cannot claim port/,
      async (app) => {
        await ci.call("PUT /v1/hostnames/:45432", {
          app: "rival",
          service: "db",
        });
        return [
          {
            apps: [{ id: app }],
            hostnames: [{ id: ":45432", app, service: "db" }],
          },
        ];
      },
    ],
    "a suspended app has a hostname": [
      /HOSTNAME_SUSPENDED/,
      async (app) => {
        await ci.call(`PUT /v1/hostnames/${app}.test`, { app: `${app}-held` });
        await ci.call(`POST /v1/apps/${app}-held/suspend`);
        return [sites(site(app, { hostnames: [`www.${app}.test`, `${app}.test`] }))];
      },
    ],
    "a local backend names no host": [
      /MEMBER_REQUIRED/,
      async (app) => [sites(site(app, { node: undefined }))],
    ],
    "a backend names an unknown host": [
      /nowhere/,
      async (app) => [sites(site(app, { node: "nowhere" }))],
    ],
    "the host does not allow a Unix socket": [
      /STORE_OBJECT/,
      async (app) => [sites(site(app, { backends: `unix:${ci.directory}/app.sock` }))],
    ],
    "only a watched directory may publish the dashboard": [
      /watched directory/,
      async (app) => [sites(site(app, { backends: "dashboard", tls: undefined, node: "first" }))],
    ],
    "an option for authentication protects nothing": [
      /protects nothing/,
      async (app) => [{ apps: [{ id: app, settings: { basic_auth_realm: "A" } }] }],
    ],
    "a dead backend replaces one while a rule is weakened": [
      /the check of .* fails.*Nothing was changed/,
      async (app) => {
        await ci.apply(sites(site(app, { ip_allow: "127.0.0.0/8" })));
        return [
          sites(site(app, { backends: await ci.startDeadBackend() })),
          { flags: ["--timeout", "1s"] },
        ];
      },
    ],
  };

  test.each(Object.keys(REJECTED).map((title, at) => [title, `rejected${at}x`]))(
    "fails like the real run, and neither writes, if %s",
    async (title, app) => {
      const [message, prepare] = REJECTED[title]!;
      const [objects, options = {}] = await prepare(app);
      const before = await ci.rowsOf(app);
      const { plan, real } = await planAndApply(app, objects, options);
      for (const { code, error } of [plan, real])
        expect([code, error]).toEqual([12, expect.stringMatching(message)]);
      expect(await ci.rowsOf(app)).toBe(before);
    },
  );

  test("fails like the real run if a dead backend replaces a live one", async () => {
    await ci.apply(sites(site("relieved")));
    const dead = sites(site("relieved", { backends: await ci.startDeadBackend() }));
    const { plan, real } = await planAndApply("relieved", dead, { flags: ["--timeout", "1s"] });
    expect([plan.code, real.code]).toEqual([12, 12]);
    await expect.poll(() => ci.visit("relieved.test"), POLL).toBe("hello");
  });

  test("lists the changes of the real run for each edit of a site", async () => {
    const [second, third] = [await ci.startBackend("second"), await ci.startBackend("third")];
    const renamed = { app: undefined, hostnames: ["new.edited.test", "edited.test"] };
    for (const [fields, count] of [
      [{ ip_allow: "127.0.0.0/8", check: "/" }, 3],
      [{ ip_allow: "127.0.0.0/8", check: "/" }, 0],
      [{ backends: second }, 3],
      [{ backends: [second, third], paths: { "/api": backend } }, 3],
      [{ backends: third }, 3],
      [{ backends: third, node: "first" }, 2],
      [{ ...renamed, backends: second, node: "first" }, 6],
    ] as const)
      expect(
        await expectSameChanges("edited", sites(site("edited", fields)), pruning("edited")),
      ).toHaveLength(count);
    expect(await ci.visit("edited.test")).toBe("second");
  });

  test("counts the old backend that a site replaces, and exits with 16 only if something would change", async () => {
    onTestFinished(() => void (process.exitCode = undefined));
    const flags = ["--dry-run", "--exit-code"];
    await ci.apply(sites(site("drift")));
    await ci.run(sites(site("drift")), { flags });
    expect(process.exitCode).toBeUndefined();
    const { stdout } = await ci.run(sites(site("drift", { backends: await ci.startBackend("") })), {
      flags,
    });
    expect(stdout).toContain(
      "1 to create, 0 to change, 1 to delete, 2 unchanged; nothing was written",
    );
    expect(process.exitCode).toBe(16);
  });

  test("names the secrets that differ, and prints none of them in any format", async () => {
    const withSecret = (secret: string) =>
      site("secret", {
        basic_auth: [`alice:${HASH.replace("gsriOL", secret)}`],
        request_headers: { authorization: `Bearer ${secret}` },
        routes: [
          { match: { headers: { "x-key": secret } }, respond: { status: 200, body: secret } },
        ],
        check: { path: `/up?key=${secret}`, headers: { "x-key": secret } },
      });
    expect(await ci.apply(sites(withSecret("hunter")))).toMatchObject({ code: 0 });
    for (const flags of [["--dry-run"], ["--dry-run", "--json"], ["--json"]]) {
      const { stdout, stderr } = await ci.run(sites(withSecret("walrus")), { flags });
      expect(stdout + stderr).not.toMatch(/hunter|walrus|\$2b\$/);
      for (const path of [
        "basic_auth",
        "request_headers.authorization",
        "routes",
        "health.headers.x-key",
      ])
        expect(stdout).toContain(path);
    }
  });
});

describe("--prune", () => {
  test("deletes a removed site through another member, with its routes before its rules", async () => {
    const closed = site("removed", { ip_allow: "127.0.0.0/8", maintenance: true });
    await ci.apply(sites(site("stays"), closed), pruning("two"));
    const { stderr } = await ci.run(sites(site("stays")), { flags: ["--name", "two"] });
    expect(stderr).toContain("no longer declare: 3; add --prune");
    const options = { ...pruning("two"), port: ci.cluster.apiPort("worker-1") };
    expect(await expectSameChanges("removed", sites(site("stays")), options)).toEqual([
      "delete hostnames removed.test",
      expect.stringMatching(/^delete machines worker-1:site:removed/),
      "delete apps removed",
    ]);
    expect(await ci.rowsOf("removed")).not.toContain("@set");
    expect(await ci.visit("stays.test")).toBe("hello");
  });

  test("deletes a hostname before the same run weakens its rule", async () => {
    const hostnames = ["opened.test", "staff.opened.test"];
    await ci.apply(sites(site("opened", { hostnames, ip_allow: "10.0.0.0/8" })), pruning("opened"));
    expect(await expectSameChanges("opened", sites(site("opened")), pruning("opened"))).toEqual([
      "delete hostnames staff.opened.test",
      "change apps opened",
    ]);
  });

  test("keeps what another set, source or writer has, and the app of a remaining route", async () => {
    const named = (...names: string[]) =>
      names.map((name) => ({ id: `${name}.mixed.test`, app: "mixed" }));
    const hostnames = named("own", "shared", "changed", "recreated", "watched");
    await ci.apply({ apps: [{ id: "mixed" }], hostnames }, pruning("mixed"));
    await ci.apply({ hostnames: named("shared") }, pruning("other"));
    await ci.call("PUT /v1/hostnames/changed.mixed.test", { app: "mixed", tls: "off" });
    await ci.call("DELETE /v1/hostnames/recreated.mixed.test");
    await ci.call("PUT /v1/hostnames/recreated.mixed.test", { app: "mixed" });
    const watched = ci.cluster.platform.config("first").sources.files!.path;
    writeFileSync(
      join(watched, "mixed.json"),
      JSON.stringify({ hostnames: named("watched", "marker") }),
    );
    await expect.poll(() => ci.exists("hostnames/marker.mixed.test"), POLL).toBe(true);
    const { plan, real } = await planAndApply(
      "mixed",
      { apps: [{ id: "rest" }] },
      pruning("mixed"),
    );
    for (const { changes, kept } of [plan, real]) {
      expect(changes).toEqual(["create apps rest", "delete hostnames own.mixed.test"]);
      expect(kept).toEqual([
        "changed.mixed.test: another writer has changed it",
        "shared.mixed.test: another set has it too",
        "watched.mixed.test: the files source declares it",
        "mixed: its settings apply to hostnames or machines that remain",
      ]);
    }
    const last = await ci.apply({ apps: [{ id: "rest" }] }, pruning("other"));
    expect(last.changes).toEqual(["delete hostnames shared.mixed.test"]);
  });

  test.each([
    ["empty lists", { "a.yaml": "sites: []" }, /declares no objects/],
    ["no file", {}, /has no apps/],
    ["an empty file", { "a.yaml": "apps: [{id: a}]", "b.yaml": "" }, /b.yaml is empty/],
    ["an invalid file", { "a.yaml": "apps: [{id: a}]", "b.yaml": "apps: [{" }, /b.yaml/],
    ["a misspelled extension", { "a.yaml": "apps: [{id: a}]", "b.ymal": "apps: []" }, /is ignored/],
  ])("rejects a directory with %s", async (title, files, message) => {
    await ci.apply({ apps: [{ id: "precious" }] }, pruning("precious"));
    const directory = join(ci.directory, title);
    mkdirSync(directory);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
    const { code, error } = await ci.apply(directory, pruning("precious"));
    expect([code, error]).toEqual([2, expect.stringMatching(message)]);
    expect(await ci.exists("apps/precious")).toBe(true);
  });

  test("removes everything of a run that was cut off at any write", async () => {
    for (let cut = 0, code = 11; code === 11; cut += 1) {
      const name = `cut${cut}x`;
      const redirect = (app: string, to: string) => ({
        app,
        hostnames: `${app}.test`,
        redirect: to,
      });
      await ci.apply(
        sites(redirect(`${name}-a`, "a.test"), redirect(`${name}-b`, "a.test")),
        pruning(name),
      );
      let writes = 0;
      const port = await ci.startApiProxy((line) => !isWrite(line) || (writes += 1) <= cut);
      const edit = sites(redirect(`${name}-b`, "b.test"), redirect(`${name}-c`, "b.test"));
      ({ code } = await ci.apply(edit, { ...pruning(name), port }));
      expect(code).toBe(cut < 7 ? 11 : 0);
      expect(await ci.apply({ apps: [{ id: "rest" }] }, pruning(name))).toMatchObject({
        code: 0,
        kept: [],
      });
      expect(await ci.rowsOf(`${name}-`)).not.toMatch(/"cut|@set/);
    }
  });
});

describe("an app token", () => {
  test("applies, deploys and prunes its site, and the operator's settings stay", async () => {
    const options = { ...(await asApp("tenant")), ...pruning("main") };
    const [first, second] = [await ci.startBackend("one"), await ci.startBackend("two")];
    const hostnames = ["tenant.test", "www.tenant.test"];
    const start = site("tenant", {
      node: undefined,
      backends: first,
      hostnames,
      ip_allow: "127.0.0.0/8",
    });
    expect(await expectSameChanges("tenant", sites(start), options)).toHaveLength(4);
    await expect.poll(() => ci.visit("tenant.test"), POLL).toBe("one");
    await ci.call("PATCH /v1/apps/tenant", { set: { body_bytes_max: 1_000 } });
    const next = sites(site("tenant", { node: undefined, backends: second }));
    expect(await expectSameChanges("tenant", next, options)).toHaveLength(4);
    expect(await ci.visit("tenant.test")).toBe("two");
    expect((await ci.call("GET /v1/apps/tenant")).settings).toEqual({
      body_bytes_max: 1_000,
      redirect_https: false,
    });
    expect((await ci.apply(next, options)).changes).toEqual([]);
  });

  test("cannot read, take or prune another's set, or probe an address that it lacks", async () => {
    const [victim, thief] = [
      await asApp("victim"),
      await asApp("thief", { loopback_ports: ["1"] }),
    ];
    const route = (app: string) => ({ hostnames: [{ id: `${app}.test`, app }] });
    await ci.apply(route("victim"), { ...victim, ...pruning("same") });
    await ci.apply(route("operator"), pruning("same"));
    const { objects } = await ci.call("GET /v1/sets/same", undefined, victim.token);
    expect(await ci.call("GET /v1/sets/same", undefined, thief.token)).toEqual({
      objects: [],
      next: null,
    });
    expect(await ci.call("PATCH /v1/sets/same", { objects }, thief.token)).toEqual({});
    expect((await ci.apply(route("thief"), { ...thief, ...pruning("same") })).changes).toEqual([
      "create hostnames thief.test",
    ]);
    expect([
      await ci.exists("hostnames/victim.test"),
      await ci.exists("hostnames/operator.test"),
    ]).toEqual([true, true]);
    const lookup = { hostnames: ["victim.test"], apps: ["stays"], backends_of: ["stays"] };
    expect(await ci.call("POST /v1/lookups", lookup, thief.token)).toMatchObject({
      apps: [],
      hostnames: [],
      machines: [],
    });
    const publish = [
      {
        id: "thief-1",
        app: "thief",
        state: "started",
        services: [{ name: "web", address: backend }],
      },
    ];
    for (const body of [{ publish }, { publish, probe: {} }])
      expect(await ci.call("POST /v1/apps/thief/deploy", body, thief.token)).toMatchObject({
        code: "TOKEN_SCOPE",
      });
    await ci.call(
      "PATCH /v1/sets/same",
      { objects: [{ ...objects[0], id: "planned.victim.test" }] },
      victim.token,
    );
    await ci.call("POST /v1/apps/victim/remove");
    expect(await ci.rowsOf("@set/victim")).not.toContain("@set");
  });

  test("waits for its quota of writes, which a dry run does not use", async () => {
    const hostnames = Array.from({ length: 61 }, (_, at) => ({
      id: `n${at}.busy.test`,
      app: "busy",
    }));
    const options = await asApp("busy", { writes_per_minute: 60 });
    expect(await expectSameChanges("busy", { hostnames }, options)).toHaveLength(61);
  });
});

test("one run publishes each backend on the host that it names, and a watched directory only its own", async () => {
  const backends = ["first", "worker-1"].map((node) => ({ address: backend, node }));
  const hostsOf = async (app: string) =>
    (await ci.call(`GET /v1/machines?app=${app}`)).machines.map(
      ({ node }: { node: string }) => node,
    );
  const both = sites(site("both", { backends, node: undefined, check: "/" }));
  await expectSameChanges("both", both);
  expect([await hostsOf("both"), (await ci.apply(both)).changes]).toEqual([
    ["first", "worker-1"],
    [],
  ]);
  expect((await ci.apply(both, { token: hostToken("first") })).error).toContain(
    "needs a cluster token",
  );
  const watched = ci.cluster.platform.config("first").sources.files!.path;
  writeFileSync(
    join(watched, "half.json"),
    JSON.stringify(sites(site("half", { backends, node: undefined }))),
  );
  await expect.poll(() => ci.exists("hostnames/half.test"), POLL).toBe(true);
  expect(await hostsOf("half")).toEqual(["first"]);
});

test("an unchanged run sends a few reads and no write, and one edit adds one dry run and one write", async () => {
  const apps = Array.from({ length: 160 }, (_, at) => ({
    id: `many-${at}`,
    settings: { via: true },
  }));
  const hostnames = apps.map(({ id }) => ({ id: `${id}.test`, app: id }));
  await ci.apply({ apps, hostnames }, pruning("many"));
  const lines: string[] = [];
  const port = await ci.startApiProxy((line) => lines.push(line) > 0);
  expect((await ci.apply({ apps, hostnames }, { ...pruning("many"), port })).changes).toEqual([]);
  expect(lines.splice(0)).toEqual([
    ...Array(4).fill("POST /v1/lookups"),
    "GET /v1/sets/many?after=",
  ]);
  await ci.apply(
    { apps: apps.with(7, { id: "many-7", settings: { via: false } }), hostnames },
    { port },
  );
  expect(lines.slice(4)).toEqual([
    "PUT /v1/dry-run/apps/many-7?strict=true",
    "PUT /v1/apps/many-7?strict=true",
  ]);
});

/** Runs a dry run, checks that it has changed no row that names `name`, and then applies the objects. */
async function planAndApply(name: string, objects: object, options: RunOptions = {}) {
  const before = await ci.rowsOf(name);
  const plan = await ci.apply(objects, {
    ...options,
    flags: ["--dry-run", ...(options.flags ?? [])],
  });
  expect(await ci.rowsOf(name)).toBe(before);
  return { plan, real: await ci.apply(objects, options) };
}

/** Returns the changes that both a dry run and the real run report. */
async function expectSameChanges(...run: Parameters<typeof planAndApply>): Promise<string[]> {
  const { plan, real } = await planAndApply(...run);
  const outcomeOf = ({ code, error, changes, kept }: Applied) => ({ code, error, changes, kept });
  expect(outcomeOf(real)).toEqual({ ...outcomeOf(plan), code: 0, error: undefined });
  expect(plan.code).toBe(0);
  return real.changes;
}

function site(app: string, fields: object = {}): object {
  return {
    app,
    hostnames: `${app}.test`,
    backends: backend,
    node: "worker-1",
    tls: "off",
    ...fields,
  };
}

function sites(...all: object[]): object {
  return { sites: all };
}

function pruning(name: string): RunOptions {
  return { flags: ["--name", name, "--prune"] };
}

async function asApp(app: string, fields?: object): Promise<{ token: string }> {
  return { token: await ci.createAppToken(app, fields) };
}

function hostToken(host: string): string {
  return ci.cluster.platform.adminToken(host)!;
}

function isWrite(line: string): boolean {
  return !/^GET |\/lookups|\/dry-run\//.test(line);
}
