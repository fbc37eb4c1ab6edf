/**
 * Tests that a merge never weakens a rule that the winning writer has not seen, and that a removal on purpose
 * always opens the app.
 */
import { expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { ACCESS_PREFIX, GENERATIONS_KEPT } from "#model/rows/access-versions.ts";
import { guardColumn, ruleRecordId } from "#model/rows/route-guards.ts";
import { resolveAccess } from "#proxy/filters/access-resolution.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { readTableBatches } from "#replica/database/table-snapshot.ts";
import { REPLACED_RETENTION_MS } from "#replica/store/access/version-plans.ts";
import { startEpochs } from "#replica/store/collection/collection-fixture.ts";
import {
  apply,
  copyAll,
  pick,
  pullVersions,
  serve,
  TS,
  write,
} from "#replica/store/store-fixture.ts";
import type { Store } from "#replica/store/store.ts";
import { roundsOf } from "../../support/rounds.ts";
import {
  columnOf,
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

/** Returns the conditions under which a store may write an app, whichever host owns it. */
const asOwner = (store: Store, id: string) => {
  const takeOverFrom = store.objects.get("apps", id)?.nodeId;
  return takeOverFrom === undefined ? {} : { takeOverFrom };
};
const publish =
  (values: Record<string, unknown>): Step =>
  (store, id) => {
    const app = { id, name: "", settings: APP_SETTINGS.toColumn(values) ?? "{}" };
    return store.putObject("apps", app, TS, asOwner(store, id));
  };
const takeOver: Step = (store, id) =>
  store.actOnObject({ kind: "takeOver", objectKind: "apps", id }, TS, asOwner(store, id)).commit;
const removeApp: Step = (store, id) =>
  store.deleteObject("apps", id, TS, asOwner(store, id)).commit;
/** Changes an unrelated setting, and resets those in `unset`. */
const patch =
  (...unset: string[]): Step =>
  (store, id) => {
    takeOver(store, id);
    const before = store.objects.get("apps", id)?.settings ?? null;
    const old = Object.entries(APP_SETTINGS.decodeColumn(before ?? "").stored ?? {});
    const kept = Object.fromEntries(old.filter(([name]) => !unset.includes(name)));
    const after = APP_SETTINGS.toColumn({ ...kept, via: kept["via"] !== true });
    const access = { mode: unset.length > 0 ? "replace" : "keep", names: unset } as const;
    return store.patchApp(id, { before, after, access }, TS).commit;
  };
const sql =
  (text: string): Step =>
  (store, id) =>
    store.transact([{ sql: text, params: [id] }], TS).commit;
const sqlInsert = sql("REPLACE INTO apps (id, settings) VALUES (?, '{}')");
const sqlUpdate = sql("UPDATE apps SET settings = '{}' WHERE id = ?");

/** Writes the column like Corrosion or like the API of 0.8. */
const unversioned =
  (values: Record<string, unknown>, writer: "api" | "sql" = "sql"): Step =>
  (store, id) => {
    const text =
      "INSERT INTO apps (id, settings) VALUES (?, ?) ON CONFLICT DO UPDATE SET settings = excluded.settings";
    return writeUnversioned(store, text, [id, APP_SETTINGS.toColumn(values) ?? "{}"], writer);
  };
const allow = (network: string) => ({ ip_allow: [network] });

const PUBLIC = publish({});
/** Writes of a host that has never seen the rule, all of which win the merge, and the app's state afterwards. */
const WINNERS: Record<string, [Step[], string]> = {
  "empty settings": [[PUBLIC], "protected"],
  "other public settings": [[publish({ via: true })], "protected"],
  "a higher column version": [[PUBLIC, patch(), patch(), patch()], "protected"],
  "a deletion and a new definition": [[PUBLIC, removeApp, PUBLIC], "protected"],
  "an SQL insert": [[sqlInsert], "protected"],
  "an SQL update": [[publish({ via: true }), sqlUpdate], "protected"],
  "a wider allow list": [[PUBLIC, publish(allow("10.0.0.0/7"))], "protected"],
  "a deletion": [[PUBLIC, removeApp], "closed"],
  "another kind of rule": [[PUBLIC, publish({ ip_deny: ["10.0.0.9"] })], "closed"],
  "another allow list": [[PUBLIC, publish(allow("192.0.2.0/24"))], "closed"],
};

test.each(Object.keys(WINNERS).flatMap((name) => ["a", "z"].map((host) => [name, host])))(
  "%s on the host %s does not weaken a concurrent rule, until the app is published again",
  (name, host) => {
    const stores = [open("m"), open(host), open("edge")] as const;
    const [steps, state] = WINNERS[name] as (typeof WINNERS)[string];
    run(stores[0], "shop", protect, hostname, machine);
    run(stores[1], "shop", ...steps);
    expect(settle(stores, "shop")).toBe(state);
    if (state === "protected") expect(columnOf(stores[2], "shop")).toContain("10.0.0.0/8");
    expect(stores.map(reportOf)).toEqual(
      stores.map(() => [state === "closed" ? state : "overruled"]),
    );
    PUBLIC(stores[1], "shop");
    expect([settle(stores, "shop"), stores.flatMap(reportOf)]).toEqual(["open", []]);
    expect(guardsOf(stores[2])).toEqual([]);
  },
);

test.each<[string, Step[], string]>([
  ["a take-over", [takeOver], "protected"],
  ["a patch of another setting", [patch()], "protected"],
  ["an SQL update of another setting", [sqlUpdate], "protected"],
  ["a deletion", [removeApp], "closed"],
  ["a patch that resets the rule", [patch("ip_allow")], "open"],
  ["the rule", [takeOver, protect], "protected"],
])("an app whose rule has lost to a concurrent take-over is, after %s", (_name, steps, state) => {
  const stores = contested();
  run(stores[0], "shop", ...steps);
  expect(settle(stores, "shop")).toBe(state);
});

test("SQL cannot change the access settings of an unsettled app", () => {
  const [store] = contested();
  const text = `UPDATE apps SET settings = '{"ip_deny":["192.0.2.9"]}' WHERE id = ?`;
  expect(() => sql(text)(store, "shop")).toThrow(/concurrently, so SQL cannot change them/);
  expect(stateOf(store, "shop")).toBe("protected");
});

test("a write fails if another version has arrived since the writer has checked the app", () => {
  const [store] = contested();
  const conditions = {
    ...asOwner(store, "shop"),
    access: { mode: "replace", fingerprint: "old" },
  } as const;
  expect(() => store.putObject("apps", { id: "shop", name: "" }, TS, conditions)).toThrow(
    /another write has changed the access settings/,
  );
});

test("under the owner rule, SQL cannot write a version, but its change of an own app has one", () => {
  const store = open("one", { hasOwnerRule: true });
  protect(store, "shop");
  write(store, `UPDATE apps SET settings = '{"ip_allow":[]}' WHERE id = 'shop'`);
  expect(store.objects.access.reader.history("shop").survivors).toMatchObject([
    { settings: '{"ip_allow":[]}' },
  ]);
  expect(() => write(store, `DELETE FROM apps WHERE id GLOB '${ACCESS_PREFIX}*'`)).toThrow(
    /SQL cannot write versions/,
  );
});

test("a mirror of a Corrosion agent adds no version to the rows that it copies", () => {
  const store = open("mirror", { isMirror: true });
  write(store, `INSERT INTO apps (id, settings) VALUES ('shop', '{"ip_allow":[]}')`);
  expect(store.objects.access.reader.hasVersions("shop")).toBe(false);
});

test("a table snapshot has the survivors of an unsettled app and of a deleted one, and no row of a version", () => {
  const [store] = contested();
  run(store, "gone", protect, sql("DELETE FROM apps WHERE id = ?"));
  const columns = { apps: ["default_service", "settings"] };
  const batches = readTableBatches(store.databaseForTests.name, ["apps"], { columns });
  const apps = [...batches]
    .flatMap(({ rows }) => rows)
    .filter(({ key }) => !String(key[0]).includes("@guard"));
  const found = apps.map(({ key, unsettled }) => `${String(key[0])} ${unsettled?.isDeleted}`);
  expect(found.toSorted()).toEqual(["gone true", "shop false"]);
});

test("a backend that is published after the merge has dropped the rule is guarded too", () => {
  const [one, two, edge] = [open("one"), open("two"), open("edge")];
  protect(one, "shop");
  run(two, "shop", PUBLIC, hostname);
  for (const store of [one, edge]) copyAll(two, store);
  apply(edge, machine(one, "shop")?.changesets ?? []);
  expect(stateOf(edge, "shop")).toBe("closed");
});

test("the winning owner keeps a guard that arrives before the rule's version", () => {
  const [one, two] = [open("one"), open("two")];
  run(two, "shop", PUBLIC, patch(), hostname);
  protect(one, "shop");
  apply(two, machine(one, "shop")?.changesets ?? []);
  expect([sweep(two), stateOf(two, "shop")]).toEqual([null, "closed"]);
});

const route = (path: string, isBlocking: boolean): Step => {
  const action = isBlocking ? { respond: { status: 404 } } : { response_headers: { a: "b" } };
  return publish({ routes: [{ match: { path_prefix: path }, ...action }] });
};
const LONG = { ip_deny: Array.from({ length: 900 }, (_, at) => `10.${at >> 8}.${at & 255}.1`) };

test.each<[string, Step, Step[], string]>([
  ["a deny list", publish({ ip_deny: ["192.0.2.9"] }), [patch(), patch()], "192.0.2.9"],
  ["a long deny list", publish(LONG), [patch(), patch()], "10.3.131.1"],
  ["a blocking route", route("/admin", true), [route("/x", false), route("/y", false)], "/admin"],
  [
    "a rule from SQL",
    sql(`UPDATE apps SET settings = '{"ip_deny":["192.0.2.9"]}' WHERE id = ?`),
    [patch()],
    "192.0.2.9",
  ],
])("a serving app keeps %s that loses a merge", (_name, add, others, text) => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", PUBLIC, hostname, machine);
  copyAll(...stores);
  add(stores[0], "shop");
  run(stores[1], "shop", ...others);
  expect(settle(stores, "shop")).toBe("open");
  expect(columnOf(stores[1], "shop")).toContain(text);
});

test("concurrent routing rules that block nothing leave the app open, and the column applies", () => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", route("/x", false), hostname, machine);
  run(stores[1], "shop", route("/y", false), route("/z", false));
  expect([settle(stores, "shop"), stores.flatMap(reportOf)]).toEqual(["open", []]);
  expect(columnOf(stores[0], "shop")).toContain("/z");
});

test("a host that has removed its own rule does not remove a concurrent one of the same kind", () => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", protect, hostname, machine);
  copyAll(...stores);
  publish(allow("10.1.0.0/16"))(stores[0], "shop");
  PUBLIC(stores[1], "shop");
  expect(settle(stores, "shop")).toBe("protected");
  expect(columnOf(stores[1], "shop")).toContain("10.1.0.0/16");
});

test("a late copy of a replaced allow list neither applies nor closes the app", () => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", PUBLIC, hostname, machine);
  copyAll(...stores);
  run(stores[0], "shop", protect, publish(allow("192.0.2.0/24")));
  run(stores[1], "shop", takeOver, protect);
  expect(settle(stores, "shop")).toBe("protected");
  expect(columnOf(stores[1], "shop")).toContain("192.0.2.0/24");
});

test.each(["api", "sql"] as const)(
  "edits that alternate with an unversioned %s writer apply, and never close the app on a lagging edge",
  (writer) => {
    const steps = [
      unversioned(allow("10.1.0.0/16"), writer),
      patch(),
      publish(allow("10.2.0.0/16")),
      unversioned(allow("10.0.0.0/8"), writer),
      unversioned({}, writer),
      patch(),
    ];
    for (let seed = 1; seed <= 10; seed++) {
      const [one, edge] = [open("one"), open("edge")];
      run(one, "shop", protect, hostname, machine);
      copyAll(one, edge);
      const versions = steps
        .flatMap((step) => [step(one, "shop"), sweep(one)])
        .flatMap((it) => it?.version ?? []);
      for (const version of createPrng(seed).shuffle(versions)) {
        apply(edge, serve(one, one.actorId, { start: version, end: version }));
        expect(stateOf(edge, "shop"), `seed ${seed}`).not.toBe("closed");
      }
      expect(settle([one, edge], "shop")).toBe("open");
    }
  },
);

test("an edge opens an app whose rule Corrosion has removed without a sweep", () => {
  const [one, edge] = [open("one"), open("edge")];
  run(one, "shop", protect, hostname, machine);
  copyAll(one, edge);
  expect(stateOf(edge, "shop")).toBe("protected");
  unversioned({})(edge, "shop");
  expect(stateOf(edge, "shop")).toBe("open");
});

test.each<[string, Step, string]>([
  ["a take-over", takeOver, "closed"],
  ["a patch of another setting", patch(), "closed"],
  ["an edit by 0.8", unversioned({ via: true }, "api"), "closed"],
  ["an edit by Corrosion", unversioned({ via: true }), "open"],
  [
    "an edit by Corrosion and a take-over before any sweep",
    (store, id) => unversioned({ via: true })(store, id) && takeOver(store, id),
    "open",
  ],
  ["a patch that resets the rule", patch("ip_allow"), "open"],
  ["a complete definition", PUBLIC, "open"],
])("an app that a rule record of 0.8 has closed is, after %s", (_name, step, state) => {
  const store = open("one");
  run(store, "shop", unversioned({}, "api"), hostname, machine);
  const record = [ruleRecordId("shop", "ip_allow"), guardColumn(["ip_allow"])];
  write(store, "INSERT INTO apps (id, name, settings) VALUES (?, '1.1', ?)", ...record);
  expect([settle([store], "shop"), reportOf(store)]).toEqual(["closed", ["closed"]]);
  step(store, "shop");
  expect(settle([store], "shop")).toBe(state);
});

test("an app that SQL has deleted stays closed while it has routes, and its ID is free afterwards", () => {
  const store = open("one");
  run(store, "shop", hostname, machine, protect, sql("DELETE FROM apps WHERE id = ?"));
  expect([settle([store], "shop"), reportOf(store)]).toEqual(["closed", ["closed"]]);
  for (const table of ["hostnames", "machines"]) write(store, `DELETE FROM ${table}`);
  run(store, "shop", machine, hostname);
  expect(settle([store], "shop")).toBe("open");
});

test("a host that has received only a rule's second value can remove the rule", () => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", PUBLIC, hostname, machine);
  copyAll(...stores);
  protect(stores[0], "shop");
  apply(stores[1], settings({ ip_allow: [] })(stores[0], "shop")?.changesets ?? []);
  PUBLIC(stores[1], "shop");
  expect(settle(stores, "shop")).toBe("open");
});

test("the collection of tombstones neither drops a rule nor keeps a later removal from opening the app", () => {
  const [one, two] = [open("one"), open("two")];
  run(one, "shop", protect, hostname, machine);
  run(two, "shop", PUBLIC, removeApp, PUBLIC);
  copyAll(two, one);
  startEpochs(one, 5);
  expect(settle([one], "shop")).toBe("protected");
  run(one, "shop", takeOver, protect, machineIn("started", "-2"));
  startEpochs(one, 5);
  unversioned({})(one, "shop");
  expect(settle([one], "shop")).toBe("open");
});

test("a public app has no version, and a protected one keeps a bounded number until they expire", () => {
  const store = open("one");
  const count = store.databaseForTests
    .prepare(`SELECT count(*) FROM apps WHERE id GLOB '${ACCESS_PREFIX}*'`)
    .pluck();
  run(store, "shop", PUBLIC, patch(), sqlUpdate);
  expect(count.get()).toBe(0n);
  for (let at = 0; at < 2 * GENERATIONS_KEPT; at++)
    publish(allow(`10.0.${at}.0/24`))(store, "shop");
  expect([sweep(store), count.get()]).toEqual([null, BigInt(GENERATIONS_KEPT + 1)]);
  write(store, "UPDATE apps SET updated_at = updated_at - ?", BigInt(REPLACED_RETENTION_MS));
  sweep(store);
  expect(count.get()).toBe(1n);
});

const SEEDS = roundsOf("PATINA_MERGE_SEEDS", { usual: 20, full: 500 });
const STEPS = 25;

test("in random interleavings, no host serves a backend without the rule that no winning writer has seen", () => {
  const finals = new Set<string>();
  forEachSeed((stores, app, prng) => {
    const [author, ...others] = prng.shuffle([...stores]) as [Store, ...Store[]];
    hostname(author, app);
    if (prng.below(2) === 0) PUBLIC(pick(prng, stores), app);
    settle(stores, app);
    publish({ ip_allow: ["10.0.0.0/8"] })(author, app);
    const isBlind = (store: Store) =>
      guardsOf(store).length === 0 && !store.objects.access.reader.hasVersions(app);
    for (let at = 0; at < STEPS; at++) {
      const store = pick(prng, stores);
      const edits = [patch(), takeOver];
      const blind = [PUBLIC, publish({ via: true }), removeApp, ...edits];
      if (prng.below(2) === 0) exchange(store, stores, prng);
      else if (store === author && at % 2 === 0) machineIn("started", `-${at}`)(store, app);
      else if (others.includes(store) && isBlind(store)) pick(prng, blind)(store, app);
      else if (store.objects.get("apps", app) !== null) pick(prng, edits)(store, app);
      expect(stateOf(store, app)).not.toBe("open");
    }
    machine(author, app);
    const final = settle(stores, app);
    const isReported = stores.map((one) => reportOf(one).includes("closed"));
    expect(isReported).toEqual(stores.map(() => final === "closed"));
    finals.add(final);
    PUBLIC(pick(prng, stores), app);
    expect(settle(stores, app)).toBe("open");
  });
  expect(finals).toEqual(new Set(["closed", "protected"]));
});

test("in random interleavings, a rule that is removed on purpose never leaves its app closed", () => {
  const finals = new Set<string>();
  forEachSeed((stores, app, prng) => {
    run(pick(prng, stores), app, ...prng.shuffle([protect, hostname, machine]));
    settle(stores, app);
    const removalAt = prng.below(STEPS);
    for (let at = 0; at < STEPS; at++) {
      const store = pick(prng, stores);
      const isComplete = Boolean(store.objects.get("apps", app)?.settings);
      const others = [machineIn("started", `-${at}`), ...(isComplete ? [patch(), takeOver] : [])];
      if (at === removalAt)
        pick(prng, [PUBLIC, patch("ip_allow"), sqlUpdate, sqlInsert])(store, app);
      else if (prng.below(2) === 0) exchange(store, stores, prng);
      else pick(prng, others)(store, app);
    }
    const final = settle(stores, app);
    expect(final).not.toBe("closed");
    finals.add(final);
  });
  // A concurrent edit that still has the rule can win.
  expect(finals).toEqual(new Set(["open", "protected"]));
});

function forEachSeed(check: (stores: readonly Store[], app: string, prng: Prng) => void): void {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const stores = ["one", "two", "three"].map((name) => open(name));
    try {
      check(stores, "shop", createPrng(seed));
    } catch (cause) {
      throw new Error(`seed ${seed} failed`, { cause });
    }
    for (const store of stores) store.close();
  }
}

/** Receives some of the other stores' transactions in a random order, and sweeps. */
function exchange(reader: Store, peers: readonly Store[], prng: Prng): void {
  pullVersions({ reader, peers, prng, isThorough: prng.below(4) === 0 });
  if (prng.below(3) > 0) sweep(reader);
}

function run(store: Store, app: string, ...steps: Step[]): void {
  for (const step of steps) step(store, app);
}

/** Replicates and sweeps until nothing changes. Returns the app's state, which all stores must share. */
function settle(stores: readonly Store[], app: string): string {
  do {
    for (const source of stores)
      for (const target of stores) if (source !== target) copyAll(source, target);
  } while (stores.map(sweep).some((commit) => commit !== null));
  const states = new Set(stores.map((store) => stateOf(store, app)));
  expect(states.size).toBe(1);
  return [...states].join();
}

/** Returns two stores on which a take-over has won against a concurrent rule of the app `shop`. */
function contested(): readonly [Store, Store] {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", PUBLIC, hostname, machine);
  settle(stores, "shop");
  protect(stores[0], "shop");
  patch()(stores[1], "shop");
  expect(settle(stores, "shop")).toBe("protected");
  return stores;
}

/** Returns how the status describes each app that the sweep has found. */
function reportOf(store: Store): string[] {
  return store.objects.sweep.contestedApps().flatMap(({ app, unsettled, droppedRules }) => {
    const resolution = unsettled && resolveAccess(unsettled, { appId: app });
    if (droppedRules.length > 0 || resolution?.closed) return "closed";
    return resolution?.isOverruled ? "overruled" : [];
  });
}
