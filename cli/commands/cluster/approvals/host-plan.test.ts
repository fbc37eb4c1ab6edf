import { expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { digestOfValue } from "#proxy/control/hosts/uplink/app-comparison.ts";
import type { AppPlan } from "./app-plan.ts";
import { MemoryCluster, requestsOf } from "./cluster-fixture.ts";
import { describeConflicts, describeKept, describePlan, selectErrors } from "./plan-text.ts";
import { describeWarnings } from "./plan-warnings.ts";

const SHOP = { app: "shop", hostnames: ["shop.test"], backends: "192.0.2.1:80" };
const TWO_NAMES = { ...SHOP, hostnames: ["shop.test", "staging.test"] };
const OFFICE = { ip_allow: ["10.0.0.0/8"] };
const BLOCK = { match: [{ path_prefix: "/admin" }], respond: { status: 403 } };
const PATHS = { paths: { "/api": "192.0.2.1:81" } };
const LOGIN = {
  basic_auth: ["alice:$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG"],
};
const PRUNE = { deletion: "prune" } as const;
const APPS = ["shop", "blog", "wiki"];

test.each([[["home"]], [["home", "spare"]]])(
  "after random edits, deletions and approvals of %j, the cluster equals a new one that approves the last files",
  async (hosts) => {
    for (
      let seed = 1;
      seed <= roundsOf("PATINA_APPROVAL_SEEDS", { usual: 60, full: 2_000 });
      seed += 1
    ) {
      const prng = createPrng(seed);
      const [cluster, fresh] = [new MemoryCluster(), new MemoryCluster()];
      let sites: object[] = [];
      for (let step = 0; step < 12; step += 1) {
        if (prng.next() < 0.7) sites = randomSites(prng, sites);
        if (prng.next() < 0.1) {
          const app = prng.pick(APPS)!;
          for (const one of [cluster, fresh])
            one.set(app, { response_headers: { "x-by": "operator" } });
        }
        await approveRandomly(prng, cluster, sites, prng.pick(hosts)!);
      }
      // A host can delete an app and its access rules only after the other hosts have left it.
      for (const one of [cluster, fresh])
        for (const host of hosts.length > 1 ? [...hosts, ...hosts] : hosts) {
          const { plans, problems } = await one.approve(requestsOf(sites), { ...PRUNE, host });
          const conflicts = plans.flatMap((plan) => plan.conflicts);
          // No record shows that another host's approval has unset a value, and not the operator.
          const unexplained = conflicts.filter(
            ({ before }) => hosts.length === 1 || before !== undefined,
          );
          expect([...problems, ...unexplained], `seed ${seed}`).toEqual([]);
          if (conflicts.length > 0)
            await one.approve(requestsOf(sites), { host, shouldOverride: true });
        }
      expect(objectsOf(cluster, sites), `seed ${seed}`).toEqual(objectsOf(fresh, sites));
      for (const host of hosts) {
        const { plans } = await cluster.approve(requestsOf(sites), { ...PRUNE, host });
        expect(
          plans.filter(({ hasWrites }) => hasWrites),
          `seed ${seed}`,
        ).toEqual([]);
      }
    }
  },
);

test("an approval resets a removed tls field, and keeps one that the operator has set", async () => {
  const cluster = await approved({ ...TWO_NAMES, tls: "off" });
  cluster.hostnames.set("staging.test", { id: "staging.test", app: "shop", tls: "internal" });
  const { plans } = await cluster.approve(requestsOf([TWO_NAMES]));
  expect([...cluster.hostnames.values()].map(({ tls }) => tls)).toEqual([undefined, "internal"]);
  expect(plans[0]?.conflicts).toMatchObject([{ name: "tls of staging.test" }]);
});

test("the operator's blocking rule is a conflict, and overriding it warns about the rule", async () => {
  const cluster = await approved(SHOP);
  cluster.set("shop", { routes: [BLOCK] });
  const requests = requestsOf([{ ...SHOP, ...PATHS, compression: true }]);
  expect((await cluster.approve(requests)).plans[0]?.conflicts).toMatchObject([{ name: "routes" }]);
  expect(cluster.apps.get("shop")?.settings).toMatchObject({ routes: [BLOCK], compression: true });
  const { plans } = await cluster.approve(requests, { shouldOverride: true });
  expect(plans[0]?.weakened).toEqual(["routes"]);
  await cluster.approve(requestsOf([SHOP]));
  expect(cluster.apps.get("shop")?.settings).toEqual({});
});

test("a value that the operator has unset stays unset, unless the host closes the app without it", async () => {
  const site = { ...SHOP, ...OFFICE, compression: true };
  const cluster = await approved(site);
  cluster.set("shop", { ip_allow: null, compression: null });
  await cluster.approve(requestsOf([site]));
  expect(cluster.apps.get("shop")?.settings).toEqual(OFFICE);
});

test("a host gains no control of the operator's rule or hostname by asking for the same", async () => {
  const cluster = await approved(SHOP);
  cluster.set("shop", OFFICE);
  cluster.hostnames.set("staging.test", { id: "staging.test", app: "shop" });
  await cluster.approve(requestsOf([{ ...TWO_NAMES, ...OFFICE, compression: true }]));
  const { apps, ...rest } = requestsOf([SHOP]);
  await cluster.approve({ ...rest, apps: [{ ...apps[0]!, unset: ["ip_allow"] }] }, PRUNE);
  expect(cluster.apps.get("shop")?.settings).toEqual(OFFICE);
  expect(cluster.hostnames.has("staging.test")).toBe(true);
});

test("the first approval keeps the operator's settings of an app that a join token has granted", async () => {
  const cluster = new MemoryCluster();
  cluster.grants.set("home", new Set(["shop"]));
  cluster.set("shop", { compression: false });
  await cluster.approve(requestsOf([{ ...SHOP, compression: true }]));
  await cluster.approve(requestsOf([]), PRUNE);
  expect(cluster.apps.get("shop")?.settings).toEqual({ compression: false });
  expect([cluster.hostnames.size, cluster.grants.size]).toEqual([0, 1]);
});

test.each([
  ["its list is incomplete", null],
  [
    "a stopped container needs them",
    [{ app: "shop", settings: ["ip_allow"], hostnames: TWO_NAMES.hostnames }],
  ],
])("nothing that a host omits is unset or deleted if %s", async (_title, reserved) => {
  const cluster = await approved({ ...TWO_NAMES, ...OFFICE });
  const before = structuredClone(objectsOf(cluster, []));
  for (const sites of [[SHOP], []])
    await cluster.approve({ ...requestsOf(sites), reserved }, PRUNE);
  expect(objectsOf(cluster, [])).toEqual(before);
});

test.each<[string, (cluster: MemoryCluster) => unknown, string[], string]>([
  [
    "a member has a machine",
    (one) => one.machines.push({ id: "m", app: "shop", node: "edge" }),
    ["shop.test"],
    "the host edge can serve",
  ],
  [
    "another host has a grant",
    (one) => one.grants.set("spare", new Set(["shop"])),
    ["shop.test"],
    "the host spare can serve",
  ],
  [
    "the host's API has a machine",
    (one) => one.machines.push({ id: "home~m", app: "shop", node: "home" }),
    ["shop.test"],
    "still has machines",
  ],
  [
    "the operator has added a hostname",
    (one) => one.hostnames.set("own.test", { id: "own.test", app: "shop" }),
    ["own.test"],
    "still has a hostname",
  ],
  [
    "the operator has changed a hostname",
    (one) => one.hostnames.set("shop.test", { id: "shop.test", app: "shop", tls: "auto" }),
    ["shop.test"],
    "changed by the operator",
  ],
])("a removed app keeps its access rule if %s", async (_title, change, hostnames, reason) => {
  const cluster = await approved({ ...SHOP, ...OFFICE });
  change(cluster);
  const { plans } = await cluster.approve(requestsOf([]), PRUNE);
  expect(cluster.apps.get("shop")?.settings).toEqual(OFFICE);
  expect([...cluster.hostnames.keys()]).toEqual(hostnames);
  expect(keptOf(plans).join()).toContain(reason);
});

test("a hostname and a rule that two hosts have asked for stay until both have removed them", async () => {
  const cluster = await approved({ ...TWO_NAMES, ...OFFICE });
  await cluster.approve(requestsOf([{ ...TWO_NAMES, ...OFFICE }]), { host: "spare" });
  await cluster.approve(requestsOf([SHOP]), PRUNE);
  expect([cluster.hostnames.size, cluster.apps.get("shop")?.settings]).toEqual([2, OFFICE]);
  await cluster.approve(requestsOf([SHOP]), { ...PRUNE, host: "spare" });
  expect([cluster.hostnames.size, cluster.apps.get("shop")?.settings]).toEqual([1, {}]);
});

test("an auth app stays while the operator's forward_auth leads to it", async () => {
  const cluster = await approved({ ...SHOP, forward_auth: "http://192.0.2.1:81/check" });
  cluster.set("shop", { forward_auth: { app: "shop:auth", path: "/other" } });
  await cluster.approve(requestsOf([SHOP]), PRUNE);
  expect([cluster.apps.has("shop:auth"), cluster.grants.get("home")?.size]).toEqual([true, 2]);
});

test("after an approval of 0.7, reported edits apply unless they weaken a rule, and leftovers are only named", async () => {
  const before = { ...OFFICE, compression: true };
  const cluster = await approved({ ...TWO_NAMES, ...before, tls: "off", via: true });
  cluster.approvals.clear();
  const site = { ...SHOP, ip_allow: ["0.0.0.0/0"], compression: false, via: true };
  for (const via of [true, false]) {
    const { plans } = await cluster.approve(claiming({ ...site, via }, before), PRUNE);
    expect(keptOf(plans).map((line) => line.replace(/, which .*/, ""))).toEqual([
      "shop keeps the hostname staging.test",
      "  to remove: patina hostnames rm staging.test",
      "shop keeps the setting redirect_https",
      "  to remove: patina apps unset shop redirect_https",
      "shop keeps tls=off on shop.test",
      "  to remove: patina hostnames add shop.test --app shop --replace",
    ]);
    expect(cluster.apps.get("shop")?.settings).toMatchObject({
      ...OFFICE,
      compression: false,
      via,
    });
  }
  await cluster.approve(requestsOf([]), PRUNE);
  expect([cluster.hostnames.size, cluster.grants.size]).toEqual([2, 1]);
});

test("the first approval of a prepared app keeps the operator's tls, routes and other values", async () => {
  const own = {
    body_timeout_ms: 9000,
    redirect_https: true,
    routes: [{ to: [{ service: "old" }] }],
  };
  const cluster = prepared(own);
  const site = { ...SHOP, ...PATHS, tls: "off", body_timeout_ms: 5000 };
  const { plans } = await cluster.approve(requestsOf([site]));
  expect(plans[0]?.conflicts).toHaveLength(4);
  expect(cluster.apps.get("shop")?.settings).toMatchObject(own);
  expect(cluster.hostnames.get("shop.test")?.tls).toBe("internal");
});

test("a false claim of an earlier approval can tighten the operator's protection, but never removes it", async () => {
  const headers = { response_headers: { "content-security-policy": "default-src 'self'" } };
  const cluster = prepared({ ...OFFICE, ...LOGIN, ...headers });
  const narrow = { ip_allow: ["10.1.0.0/16"] };
  await cluster.approve(
    claiming({ ...SHOP, ...narrow, ...LOGIN, ...headers, tls: "internal" }, OFFICE),
  );
  const { apps, ...rest } = requestsOf([SHOP]);
  const unset = ["ip_allow", "basic_auth", "response_headers.content-security-policy"];
  await cluster.approve({ ...rest, apps: [{ ...apps[0]!, unset }] }, PRUNE);
  expect(cluster.apps.get("shop")?.settings).toEqual({ ...narrow, ...LOGIN, ...headers });
  expect(cluster.hostnames.get("shop.test")?.tls).toBe("internal");
});

test.each([
  { auth_paths: ["/admin"] },
  { auth_public_paths: ["/api"] },
  { auth_skip_networks: ["10.0.0.0/8"] },
])("%j is a conflict with the operator's password, but not with the host's", async (exemption) => {
  const requests = requestsOf([{ ...SHOP, ...LOGIN, ...exemption }]);
  const cluster = await approved(SHOP);
  cluster.set("shop", LOGIN);
  const { plans } = await cluster.approve(requests);
  expect(plans).toMatchObject([
    { conflicts: [{ name: Object.keys(exemption)[0] }], isClosed: false },
  ]);
  expect(cluster.apps.get("shop")?.settings).toEqual(LOGIN);
  await cluster.approve(requests, { shouldOverride: true });
  expect(cluster.apps.get("shop")?.settings).toMatchObject(exemption);
  const own = await approved({ ...SHOP, ...LOGIN });
  own.set("shop", OFFICE);
  await own.approve(requests);
  expect(own.apps.get("shop")?.settings).toMatchObject(exemption);
});

test("a hostname leaves the operator's protection only with an override, and any lost rule is a warning", async () => {
  const cluster = await approved({ ...SHOP, ...OFFICE });
  cluster.set("shop", LOGIN);
  const requests = requestsOf([{ ...SHOP, app: "store" }]);
  const { plans: kept } = await cluster.approve(requests, PRUNE);
  expect(describeConflicts(kept[0]!, "home")[0]).toContain("lacks the operator's basic_auth");
  expect(cluster.hostnames.get("shop.test")?.app).toBe("shop");
  expect(cluster.apps.get("shop")?.settings).toEqual({ ...OFFICE, ...LOGIN });
  const { plans } = await cluster.approve(requests, { shouldOverride: true });
  const grant = { apps: ["store"], networks: [] };
  const context = { host: "home", grant, reservedDomains: [], shouldOverride: true };
  expect(describeWarnings(plans, context)).toContain(
    "warning: shop.test may admit requests that the app shop blocks (ip_allow, basic_auth)",
  );
  expect(cluster.hostnames.get("shop.test")?.app).toBe("store");
});

test.each([
  ["10.1.0.0/16", false],
  ["192.0.2.0/24", true],
])(
  "a conflict with the operator's ip_allow %s reports that the app stays closed: %s",
  async (network, isClosed) => {
    const cluster = await approved({ ...SHOP, ...OFFICE });
    cluster.set("shop", { ip_allow: [network] });
    const { plans } = await cluster.approve(requestsOf([{ ...SHOP, ...OFFICE }]));
    expect(describeConflicts(plans[0]!, "home").join().includes("stays closed")).toBe(isClosed);
  },
);

test("a plan and its conflicts name the settings with secrets, but hide their values", async () => {
  const withKey = (key: string) => ({ request_headers: { authorization: `Bearer ${key}` } });
  const cluster = await approved({ ...SHOP, ...withKey("hunter1") });
  cluster.set("shop", withKey("hunter2"));
  const { plans } = await cluster.approve(
    requestsOf([{ ...SHOP, ...LOGIN, ...withKey("hunter3") }]),
  );
  const text = [describePlan, describeConflicts]
    .flatMap((one) => one(plans[0]!, "home"))
    .join("\n");
  expect(text).toContain('basic_auth = ["[secret]"]');
  expect(text).toContain("shop keeps request_headers.authorization");
  expect(text).not.toMatch(/hunter|\$2b\$/);
});

test.each(["revoke", "prune"] as const)(
  "%s keeps a host's access rule while another host serves the app",
  async (deletion) => {
    const cluster = await approved({ ...SHOP, ...OFFICE, compression: true });
    await cluster.approve(requestsOf([SHOP]), { host: "spare" });
    const { plans } = await cluster.approve(requestsOf([]), { deletion });
    expect(cluster.apps.get("shop")?.settings).toEqual(OFFICE);
    expect(keptOf(plans)).toEqual([expect.stringContaining("shop keeps ip_allow")]);
    expect([...cluster.grants.keys()]).toEqual(["spare"]);
  },
);

test("a removed app stays while the operator's app routes to it", async () => {
  const cluster = await approved(SHOP);
  cluster.set("front", { routes: [{ to: [{ app: "shop" }] }] });
  const { plans } = await cluster.approve(requestsOf([]), PRUNE);
  expect(keptOf(plans).join()).toContain("the app front sends requests to this one");
  expect([cluster.hostnames.size, cluster.grants.size]).toEqual([1, 1]);
});

test("a host's count of further problems is shown only after an error", () => {
  const pending = "the app a is closed (run patina grants approve home there)";
  const count = "5 more problems are not shown. To list them, run patina status on home.";
  expect(selectErrors([pending, count])).toEqual([]);
  expect(selectErrors(["a.yaml: invalid", pending, count])).toEqual(["a.yaml: invalid", count]);
});

test("each kind of serious warning is among the last lines, however many others a host causes", async () => {
  const cluster = await approved({ ...SHOP, ...OFFICE });
  const wildcards = Array.from({ length: 998 }, (_, at) => `*.n${at}.test`);
  const site = { ...SHOP, hostnames: ["admin.saas.test", ...wildcards], tls: "auto" };
  const { plans } = await cluster.approve(requestsOf([site]));
  const grant = { apps: ["shop"], networks: [] };
  const context = { host: "home", grant, reservedDomains: ["saas.test"], shouldOverride: false };
  expect(describeWarnings(plans, context).slice(-3)).toEqual([
    "  and 995 more of this kind above",
    "warning: shop gets admin.saas.test, although api.reserved_domains lists saas.test",
    "warning: shop loses the access rule ip_allow",
  ]);
});

async function approved(site: object): Promise<MemoryCluster> {
  const cluster = new MemoryCluster();
  await cluster.approve(requestsOf([site]));
  return cluster;
}

/** Returns a cluster in which the operator has created the app, its hostname and its grant. */
function prepared(settings: object): MemoryCluster {
  const cluster = new MemoryCluster();
  cluster.grants.set("home", new Set(["shop"]));
  cluster.hostnames.set("shop.test", { id: "shop.test", app: "shop", tls: "internal" });
  cluster.set("shop", settings);
  return cluster;
}

/** Returns the requests of a host that reports the `approved` values as its previous ones. */
function claiming(site: object, approvedValues: object) {
  const { apps, ...rest } = requestsOf([site]);
  const digests = Object.entries(approvedValues).map(
    ([name, value]) => [name, digestOfValue(value)] as const,
  );
  return { ...rest, apps: [{ ...apps[0]!, previous: Object.fromEntries(digests) }] };
}

function keptOf(plans: readonly AppPlan[]): string[] {
  return plans.flatMap((plan) => describeKept(plan, "home"));
}

/** Deletes or rewrites one site. A hostname can move from one app to another. */
function randomSites(prng: Prng, before: readonly object[]): object[] {
  const app = prng.pick(APPS);
  const others = (before as (typeof SHOP)[]).filter((one) => one.app !== app);
  const taken = new Set(others.flatMap(({ hostnames }) => hostnames));
  const hostnames = ["a.test", "b.test", "c.test", "d.test", "*.e.test"].filter(
    (id) => !taken.has(id) && prng.next() < 0.4,
  );
  if (hostnames.length === 0 || prng.next() < 0.2) return others;
  const fields = Object.entries(CHOICES).flatMap(([name, values]) =>
    prng.next() < 0.3 ? [[name, prng.pick<unknown>(values)]] : [],
  );
  return [...others, { ...SHOP, app, hostnames, ...Object.fromEntries(fields) }];
}

/** Runs a command that may select one app, lack part of the host's list, or be interrupted. */
async function approveRandomly(
  prng: Prng,
  cluster: MemoryCluster,
  sites: object[],
  host: string,
): Promise<void> {
  const deletion = prng.pick(["none", "none", "prune", "prune", "revoke"] as const)!;
  const only = deletion === "revoke" || prng.next() < 0.4 ? prng.pick(APPS) : undefined;
  const requests = requestsOf(deletion === "revoke" ? [] : sites, only);
  const reserved = deletion !== "revoke" && prng.next() < 0.15 ? null : requests.reserved;
  const writesMax = prng.next() < 0.25 ? prng.below(8) : Infinity;
  await cluster.approve({ ...requests, reserved }, { host, deletion, only, writesMax });
}

/** Omits the row of a defined app that has lost its last setting, because a new cluster writes no such row. */
function objectsOf({ apps, hostnames, grants }: MemoryCluster, sites: readonly object[]) {
  const defined = new Set(requestsOf(sites).apps.map(({ app }) => app));
  const rows = [...apps].filter(
    ([id, { settings, default_service }]) =>
      !defined.has(id) || default_service !== null || Object.keys(settings).length > 0,
  );
  return { apps: new Map(rows), hostnames, grants };
}

const CHOICES = {
  tls: ["off", "auto", "internal"],
  ip_allow: [["10.0.0.0/8"], ["10.1.0.0/16"]],
  cache: [true, false],
  cors: [{ origins: ["https://a.test"] }, { origins: ["https://b.test"] }],
  request_headers: [{ "x-a": "1" }, { "x-a": null, "x-b": "2" }],
  paths: [PATHS.paths, { "/v2": "192.0.2.1:82" }],
  routes: [[BLOCK]],
  forward_auth: ["http://192.0.2.1:83/check", { app: "sso", path: "/check" }],
};
