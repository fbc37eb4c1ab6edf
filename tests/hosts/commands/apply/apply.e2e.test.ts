/** Tests `patina apply` as a pipeline uses it: dry runs, named sets, app tokens and several hosts. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { LIMIT_MS } from "../../../support/request-fixture.ts";
import { type Applied, Pipeline, type RunOptions } from "./pipeline-fixture.ts";

const HASH = "$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG";
const CLOSED = { ip_allow: ["10.0.0.0/8"] };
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
    "a dead backend replaces one while another site is added": [
      /the check of .* fails.*Nothing was changed/,
      async (app) => {
        await ci.apply(sites(site(app)));
        const dead = site(app, { backends: await ci.startDeadBackend() });
        return [sites(site(`${app}-new`), dead), { flags: ["--timeout", "1s"] }];
      },
    ],
    "a named run changes another set's site": [
      /app \S+ belongs to the set \S+-v1/,
      async (app) => {
        await ci.apply(sites(site(app, CLOSED)), pruning(`${app}-v1`));
        return [sites(site(app, { backends: await ci.startBackend("") })), pruning(`${app}-v2`)];
      },
    ],
    "a run without a name changes a set's hostname": [
      /hostname \S+ belongs to the set/,
      async (app) => {
        await ci.apply({ hostnames: [{ id: `${app}.test`, app }] }, pruning(app));
        return [{ hostnames: [{ id: `${app}.test`, app: `${app}-other` }] }];
      },
    ],
    "an app token changes the operator's set": [
      /belongs to a set of the operator;/,
      async (app) => {
        await ci.apply({ apps: [{ id: app, settings: CLOSED }] }, pruning(app));
        return [{ apps: [{ id: app }] }, { ...(await asApp(app)), ...pruning(app) }];
      },
    ],
    "a named run changes a source's site through another member": [
      /app \S+ belongs to the files source on first/,
      async (app) => {
        await watch(app, { node: "first" });
        const edit = site(app, { node: "first", compression: true });
        return [sites(edit), { ...pruning(app), port: ci.cluster.apiPort("worker-1") }];
      },
    ],
    "a weaker rule would open a source's backend": [
      /of the files source on first\) would serve under a weaker ip_allow/,
      async (app) => {
        await watch(app, { node: "first", ...CLOSED });
        return [sites(site(app, { node: "first", backends: await ci.startBackend("") }))];
      },
    ],
    "a weaker rule would open another set's machine": [
      /of the set \S+-extra\) would serve under a weaker ip_allow/,
      async (app) => {
        await ci.apply(sites(site(app, CLOSED)), pruning(app));
        await ci.apply({ machines: [machine(app)] }, pruning(`${app}-extra`));
        return [sites(site(app)), pruning(app)];
      },
    ],
    "a weaker rule would open a machine from the API": [
      /machine \S+-1 .* would serve under a weaker ip_allow/,
      async (app) => {
        await ci.apply(sites(site(app, CLOSED)));
        await ci.call(`PUT /v1/machines/${app}-1`, machine(app));
        return [sites(site(app))];
      },
    ],
    "a weaker rule would open a machine that cannot be pruned": [
      /weaker rule, and is not pruned because another writer has changed it/,
      async (app) => {
        await ci.apply({ ...sites(site(app, CLOSED)), machines: [machine(app)] }, pruning(app));
        await ci.call(`PUT /v1/machines/${app}-1`, { ...machine(app), version: "2" });
        return [sites(site(app)), pruning(app)];
      },
    ],
    "a weaker rule would open a backend on a host that the token cannot reach": [
      /of the host worker-1\) would serve under a weaker ip_allow/,
      async (app) => {
        const token = hostToken("first");
        await ci.apply(sites(site(app, { ...CLOSED, node: "first" })), { token });
        await ci.apply(sites(site(app, CLOSED, ["first", "worker-1"])));
        return [sites(site(app, { node: "first" })), { token }];
      },
    ],
    "a machine changes its address while a rule is replaced": [
      /apply the two changes separately/,
      async (app) => {
        await ci.apply({ apps: [{ id: app, settings: CLOSED }], machines: [machine(app)] });
        const apps = [{ id: app, settings: { ip_allow: ["192.0.2.0/24"] } }];
        return [{ apps, machines: [machine(app, await ci.startBackend(""))] }];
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

describe("without --prune", () => {
  const [OLD, NEW] = [/^delete machines worker-1:/, /^create machines first:/].map((pattern) =>
    expect.stringMatching(pattern),
  );

  test.each([
    ["moves to another host", "moved", {}, ["worker-1"], {}, [NEW, OLD]],
    ["moves and opens", "bared", CLOSED, ["worker-1"], {}, [NEW, OLD, "change apps bared"]],
    [
      "drops a host and opens",
      "half-a",
      CLOSED,
      ["first", "worker-1"],
      {},
      [OLD, "change apps half-a"],
    ],
    [
      "moves and replaces a rule",
      "swap",
      CLOSED,
      ["worker-1"],
      { ip_allow: "127.0.0.0/8" },
      [OLD, "change apps swap", NEW],
    ],
  ])(
    "a site that %s loses its old backend before its rule",
    async (_, app, before, hosts, after, changes) => {
      await ci.apply(sites(site(app, before, hosts)));
      const edit = sites(site(app, after, ["first"]));
      expect(await expectSameChanges(app, edit)).toEqual(changes);
    },
  );

  test("a site that drops a path and opens loses that path's backend first", async () => {
    const paths = { "/admin": await ci.startBackend("admin") };
    await ci.apply(sites(site("pathless", { ...CLOSED, paths })));
    expect(await expectSameChanges("pathless", sites(site("pathless")))).toEqual([
      OLD,
      "change apps pathless",
    ]);
  });

  test("a machine leaves its address before its app opens", async () => {
    await ci.apply({
      apps: [{ id: "readdressed", settings: CLOSED }],
      machines: [machine("readdressed")],
    });
    const machines = [machine("readdressed", await ci.startBackend(""))];
    expect(
      await expectSameChanges("readdressed", { apps: [{ id: "readdressed" }], machines }),
    ).toEqual(["change machines readdressed-1", "change apps readdressed"]);
  });

  test("files that declare no machine can open an app for the machines from the API", async () => {
    await ci.apply({ apps: [{ id: "ruled", settings: CLOSED }] });
    await ci.call("PUT /v1/machines/ruled-1", machine("ruled"));
    expect(await expectSameChanges("ruled", { apps: [{ id: "ruled" }] })).toEqual([
      "change apps ruled",
    ]);
  });

  test("another set's backend of the same site stays, and is named", async () => {
    await ci.apply(sites(site("twice")), pruning("twice-a"));
    const other = sites(site("twice", { backends: await ci.startBackend("") }));
    const { plan, real } = await planAndApply("twice", other, { flags: ["--name", "twice-b"] });
    for (const { changes, stderr } of [plan, real]) {
      expect(changes).toEqual([expect.stringMatching(/^create machines/)]);
      expect(stderr).toContain(`(${backend}, of the set twice-a) stays`);
    }
  });

  test("a customer's set does not block the operator's set", async () => {
    const apps = [{ id: "blocker" }];
    await ci.apply({ apps }, pruning("blocker"));
    const token = await asApp("blocker");
    expect(await ci.apply({ apps }, { ...token, ...pruning("own") })).toMatchObject({ code: 0 });
    const edit = { apps: [{ id: "blocker", settings: CLOSED }] };
    expect(await expectSameChanges("blocker", edit, { flags: ["--name", "blocker"] })).toHaveLength(
      1,
    );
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
    ["a renamed file", { "a.yaml": "apps: [{id: a}]", "b.yaml.bak": "" }, /b.yaml.bak is ignored/],
  ])("rejects a directory with %s", async (title, files, message) => {
    await ci.apply({ apps: [{ id: "precious" }] }, pruning("precious"));
    const directory = join(ci.directory, title);
    mkdirSync(directory);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
    const { code, error } = await ci.apply(directory, pruning("precious"));
    expect([code, error]).toEqual([2, expect.stringMatching(message)]);
    expect(await ci.exists("apps/precious")).toBe(true);
  });

  test("accepts a backup next to its original", async () => {
    const directory = join(ci.directory, "backups");
    mkdirSync(directory);
    for (const name of ["a.yaml", "a.yaml.orig"])
      writeFileSync(join(directory, name), "apps: [{id: backed}]");
    expect((await ci.apply(directory, pruning("backed"))).changes).toEqual(["create apps backed"]);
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

  test("replaces a hostname at its quota", async () => {
    const options = { ...(await asApp("full", { hostnames_max: 1 })), ...pruning("main") };
    const route = (id: string) => ({ hostnames: [{ id, app: "full" }] });
    await ci.apply(route("a.full.test"), options);
    expect(await expectSameChanges("full", route("b.full.test"), options)).toEqual([
      "delete hostnames a.full.test",
      "create hostnames b.full.test",
    ]);
  });

  test("replaces one of two backends at its quota, but never all that serve", async () => {
    const options = await asApp("packed", { machines_max: 2 });
    const [a, b, c, d] = await Promise.all(
      ["a", "b", "c", "d"].map((text) => ci.startBackend(text)),
    );
    const siteOf = (...backends: unknown[]) => sites(site("packed", { backends }));
    await ci.apply(siteOf(a, b), options);
    expect(await expectSameChanges("packed", siteOf(a, c), options)).toEqual([
      expect.stringMatching(/^delete machines/),
      expect.stringMatching(/^create machines/),
    ]);
    const { plan, real } = await planAndApply("packed", siteOf(d), options);
    for (const { error } of [plan, real]) expect(error).toContain("quota of 2 machines");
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
  await ci.apply({ apps: [{ id: "many-edited" }] });
  await ci.apply(
    { apps: apps.with(7, { id: "many-edited", settings: { via: false } }), hostnames },
    { port },
  );
  expect(lines.slice(4)).toEqual([
    "PUT /v1/dry-run/apps/many-edited?strict=true",
    "PUT /v1/apps/many-edited?strict=true",
  ]);
});

test("a site moves off a host that is down unless its rule weakens, and a later run prunes the old backend", async () => {
  const options = pruning("stranded");
  // The edge must own the app, so that only the machine is on the stopped host.
  await ci.apply(sites(site("stranded", { ...CLOSED, node: "first" })), {
    ...options,
    token: hostToken("first"),
  });
  await ci.apply(sites(site("stranded", CLOSED)), options);
  const moved = sites(site("stranded", { ...CLOSED, node: "first" }));
  await ci.rowsOf("stranded");
  await ci.cluster.stop("worker-1");
  try {
    const opened = await ci.apply(sites(site("stranded", { node: "first" })), options);
    expect(opened).toMatchObject({
      code: 12,
      changes: [],
      error: expect.stringContaining("--take-over"),
    });
    for (const flags of [["--dry-run", ...options.flags!], options.flags!])
      expect(await ci.apply(moved, { flags })).toMatchObject({
        code: 0,
        changes: [expect.stringMatching(/^create machines first:/)],
        kept: [expect.stringMatching(/^worker-1:.*its host cannot be reached/)],
      });
  } finally {
    await ci.cluster.start("worker-1");
    await ci.untilConnected();
  }
  expect((await ci.apply(moved, options)).changes).toEqual([
    expect.stringMatching(/^delete machines worker-1:/),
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

function site(app: string, fields: object = {}, hosts?: readonly string[]): object {
  return {
    app,
    hostnames: `${app}.test`,
    backends: backend,
    node: "worker-1",
    tls: "off",
    ...(hosts && { node: undefined, backends: hosts.map((node) => ({ address: backend, node })) }),
    ...fields,
  };
}

function machine(app: string, address = backend): object {
  const services = [{ name: "web", address }];
  return { id: `${app}-1`, app, node: "worker-1", state: "started", services };
}

/** Publishes a site from the watched directory of `first`. */
async function watch(app: string, fields: object): Promise<void> {
  const { path } = ci.cluster.platform.config("first").sources.files!;
  writeFileSync(join(path, `${app}.json`), JSON.stringify(sites(site(app, fields))));
  await expect.poll(() => ci.rowsOf(app), POLL).toContain(backend);
  await expect.poll(() => ci.exists(`hostnames/${app}.test`), POLL).toBe(true);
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
