/**
 * Tests that an edge never serves a protected app without its rules, in whichever order the
 * transactions of real stores reach it.
 */
import { expect, test } from "vitest";
import { apply, copyAll, serve, TS, write } from "#replica/store/store-fixture.ts";
import { DELETED_RETENTION_MS } from "#replica/store/access/access-sweep.ts";
import { MACHINES_SAMPLED } from "#replica/store/write/guard-rows.ts";
import type { LocalCommit } from "#replica/types.ts";
import {
  guardsOf,
  hostname,
  machine,
  machineIn,
  protect,
  settings,
  stateOf,
  type Step,
  sweep,
  useStores,
  writeUnversioned,
} from "./guards-fixture.ts";

const open = useStores();
let count = 0;

const deny = settings({ ip_deny: ["192.0.2.9"] });
const changeRule = settings({ ip_allow: ["10.1.0.0/16"] });
const servicesAt =
  (ports: Record<string, number>, status = "passing"): Step =>
  (store, id) => {
    const services = Object.entries(ports).map(([name, port]) => {
      return { name, address: `192.0.2.1:${port}`, protocol: "http", softLimit: 0, hardLimit: 0 };
    });
    const checks = [{ service: "web", name: "up", status }];
    const document = { id, appId: id, region: "ams", state: "started", services, checks };
    return store.putObject("machines", document, TS);
  };
const removeApp: Step = (store, id) => store.deleteObject("apps", id, TS).commit;
const removeHostname: Step = (store, id) =>
  store.deleteObject("hostnames", `${id}.test`, TS).commit;
const removeMachine: Step = (store, id) => store.deleteObject("machines", id, TS).commit;
const takeOver: Step = (store, id) =>
  store.actOnObject({ kind: "takeOver", objectKind: "apps", id }, TS, { takeOverFrom: "one" })
    .commit;

/** The steps that the edge has received, the steps that it receives in any order, and its final state. */
const SCENARIOS: Record<string, readonly [Step[], Step[], string]> = {
  "a new app": [[], [protect, machine, hostname], "protected"],
  "a new app whose rule then changes": [[], [protect, hostname, machine, changeRule], "protected"],
  "a first hostname": [[settings({ via: true }), machine], [protect, hostname], "protected"],
  "a first machine": [[hostname], [protect, machine], "protected"],
  "a machine that starts": [[hostname, machineIn("stopped")], [protect, machine], "protected"],
  "a rule next to a weaker one": [
    [settings({ ip_deny: ["192.0.2.9"] }), machine],
    [settings({ ip_deny: ["192.0.2.9"], ip_allow: [] }), hostname],
    "protected",
  ],
  "an app that loses one of two rules": [
    [],
    [settings({ ip_deny: ["192.0.2.9"], ip_allow: [] }), machine, hostname, protect],
    "protected",
  ],
  "a deletion": [
    [hostname, machine, protect],
    [removeHostname, removeMachine, removeApp],
    "unreachable",
  ],
  "a deletion of only the app": [[hostname, machine, protect], [removeApp], "closed"],
  "a deletion and a new definition": [
    [hostname, machine, protect],
    [removeApp, protect, changeRule],
    "protected",
  ],
  "a takeover": [[hostname, machine, protect], [takeOver, changeRule], "protected"],
};

test.each(
  Object.keys(SCENARIOS).flatMap((name) => ["broadcast", "sync"].map((way) => [name, way])),
)("%s is never open on an edge that receives it by %s in any order", (name, way) => {
  const [known, steps, final] = SCENARIOS[name] as (typeof SCENARIOS)[string];
  const [one, two, edge] = [open("one"), open("two"), open("edge")];
  for (const order of permutations([...steps.keys()])) {
    const app = `app${++count}x`;
    for (const step of known) step(one, app);
    const writer = steps.includes(takeOver) ? two : one;
    copyAll(one, edge);
    if (writer === two) copyAll(one, two);
    const commits = steps.map((step) => step(writer, app) as LocalCommit);
    const states = order.map((at) => {
      const { version, changesets } = commits[at] as LocalCommit;
      // Sync omits the values that a later transaction has overwritten.
      const synced = serve(writer, writer.actorId, { start: version, end: version });
      apply(edge, way === "sync" ? synced : changesets);
      return stateOf(edge, app);
    });
    expect(states, `order ${order.join()}`).not.toContain("open");
    expect(states.at(-1)).toBe(final);
  }
});

/** Changes that add private backends to a public app, after its rule. Only port 80 is public. */
const PRIVATE_BACKENDS: Record<string, Step[]> = {
  "a changed address": [servicesAt({ web: 81 })],
  "an address that changes three times": [81, 82, 83].map((web) => servicesAt({ web })),
  "a new service": [servicesAt({ web: 80, api: 81 })],
  "changes to two services in turn": [
    servicesAt({ web: 80, api: 81 }),
    servicesAt({ web: 82, api: 81 }),
    servicesAt({ web: 82, api: 83 }),
  ],
  "a second machine": [machineIn("started", "-2", 81)],
  "a second machine that moves": [81, 82].map((port) => machineIn("started", "-2", port)),
};

test.each(
  Object.keys(PRIVATE_BACKENDS).flatMap((name) => ["broadcast", "sync"].map((way) => [name, way])),
)("%s is not served by an edge that receives it by %s before the app's rule", (name, way) => {
  const [one, edge] = [open("one"), open("edge")];
  const steps = PRIVATE_BACKENDS[name] as Step[];
  for (const order of permutations([...steps.keys()])) {
    const app = `app${++count}x`;
    for (const step of [hostname, servicesAt({ web: 80 })]) step(one, app);
    copyAll(one, edge);
    protect(one, app);
    const commits = steps.map((step) => step(one, app) as LocalCommit);
    const isPrivate = edge.databaseForTests.prepare(
      "SELECT 1 FROM services WHERE instr(machine_id, ?) AND address GLOB '*:8[1-9]'",
    );
    for (const at of order) {
      const { version, changesets } = commits[at] as LocalCommit;
      const synced = serve(one, one.actorId, { start: version, end: version });
      apply(edge, way === "sync" ? synced : changesets);
      if (isPrivate.get(app) !== undefined)
        expect(stateOf(edge, app), `order ${order.join()}`).toBe("closed");
    }
    expect(stateOf(edge, app)).toBe("closed");
    copyAll(one, edge);
    expect(stateOf(edge, app)).toBe("protected");
  }
});

test("a check result writes no guard, and a removed service loses its guards", () => {
  const store = open("one");
  for (const step of [servicesAt({ web: 80 }), protect, servicesAt({ web: 80 }, "critical")])
    step(store, "shop");
  expect(guardsOf(store)).toEqual([]);
  for (const api of [81, 82]) servicesAt({ web: 80, api })(store, "shop");
  const first = "shop/machines/shop/ip_allow";
  expect([sweep(store), guardsOf(store)]).toEqual([null, [first, `${first}@api`]]);
  servicesAt({ web: 80 })(store, "shop");
  expect(guardsOf(store)).toEqual([first]);
});

test.each<[string, Step[]]>([
  ["removing its rule", [protect, machine, hostname, settings({})]],
  [
    "publishing it without rules after a deletion",
    [protect, machine, hostname, removeApp, settings({})],
  ],
  ["reusing its ID", [protect, machine, removeMachine, removeApp, machine, hostname]],
  ["ending a pause", [settings({ pause: true }), machine, hostname, settings({})]],
])("%s makes a protected app public and leaves no guard", (_name, steps) => {
  const store = open("one");
  for (const step of steps) step(store, "shop");
  expect([stateOf(store, "shop"), guardsOf(store)]).toEqual(["open", []]);
});

test("republishing a protected app and its routes unchanged writes nothing", () => {
  const store = open("one");
  for (const step of [hostname, machine, protect]) step(store, "shop");
  expect([hostname, machine, protect].map((step) => step(store, "shop"))).toEqual([
    null,
    null,
    null,
  ]);
});

test("the new backends of a running app that has gained only a deny list have no guard", () => {
  const store = open("one");
  for (const step of [hostname, machine, deny, machineIn("started", "-2"), servicesAt({ web: 81 })])
    step(store, "shop");
  expect(guardsOf(store)).toEqual([]);
});

test("a machine's write inspects only a fixed number of the app's other machines", () => {
  const store = open("one");
  deny(store, "shop");
  for (let at = 0; at < MACHINES_SAMPLED; at++) machineIn("started", `-${at}`)(store, "shop");
  write(store, "INSERT INTO machines (id, app_id, state) VALUES ('shop-sql', 'shop', 'started')");
  machineIn("started", "-new")(store, "shop");
  expect(guardsOf(store)).toContain("shop/machines/shop-new/ip_deny");
});

test("a deleted app stays closed when its only machine changes", () => {
  const store = open("one");
  for (const step of [machineIn("stopped"), protect, removeApp, machine, hostname])
    step(store, "shop");
  expect(stateOf(store, "shop")).toBe("closed");
});

test("a sweep removes the guards of a rule and of a route that Corrosion has removed, and no others", () => {
  const store = open("one");
  for (const app of ["a", "b"]) for (const step of [protect, machine, hostname]) step(store, app);
  expect(sweep(store)).toBeNull();
  writeUnversioned(store, "UPDATE apps SET settings = NULL WHERE id = 'a'");
  write(store, "DELETE FROM machines WHERE id = 'b'");
  expect(stateOf(store, "a")).toBe("open");
  sweep(store);
  expect([stateOf(store, "a"), guardsOf(store)]).toEqual(["open", ["b/hostnames/b.test/ip_allow"]]);
});

test("a host that has not received an app's new rule leaves another host's guard alone", () => {
  const [one, edge] = [open("one"), open("edge")];
  settings({ via: true })(one, "shop");
  copyAll(one, edge);
  protect(one, "shop");
  apply(edge, hostname(one, "shop")?.changesets ?? []);
  expect([sweep(edge), guardsOf(edge)]).toEqual([null, ["shop/hostnames/shop.test/ip_allow"]]);
});

test("the guard of a deleted app expires only after its retention period and its last route", () => {
  const store = open("one");
  for (const app of ["a", "b"]) for (const step of [hostname, protect, removeApp]) step(store, app);
  removeHostname(store, "a");
  expect(sweep(store)).toBeNull();
  write(store, "UPDATE apps SET updated_at = updated_at - ?", BigInt(DELETED_RETENTION_MS));
  sweep(store);
  expect(guardsOf(store)).toEqual(["b/deleted//ip_allow"]);
});

test("a sweep removes the guard of a deletion that is dated far in the future", () => {
  const store = open("one");
  for (const step of [protect, removeApp]) step(store, "a");
  write(store, "UPDATE apps SET updated_at = updated_at + ?", BigInt(2 * DELETED_RETENTION_MS));
  expect(guardsOf(store)).toHaveLength(1);
  sweep(store);
  expect(guardsOf(store)).toEqual([]);
});

test("a sweep reports whether any guard exists, so that a host without guards can stop sweeping", () => {
  const store = open("one");
  const hasGuards = (): boolean => store.actOnObject({ kind: "sweepGuards" }, TS).existed;
  hostname(store, "a");
  expect(hasGuards()).toBe(false);
  for (const step of [protect, removeApp]) step(store, "a");
  expect(hasGuards()).toBe(true);
});

function permutations(items: readonly number[]): number[][] {
  if (items.length <= 1) return [[...items]];
  return items.flatMap((item, at) =>
    permutations(items.toSpliced(at, 1)).map((rest) => [item, ...rest]),
  );
}
