/**
 * Tests that a merge never opens an app whose rule the winning writer has not seen, and that a removal on
 * purpose always opens it.
 */
import { expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import type { LostRule } from "#model/rows/lost-rules.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { startEpochs } from "#replica/store/collection/collection-fixture.ts";
import { apply, copyAll, pick, pullVersions, TS, write } from "#replica/store/store-fixture.ts";
import type { Store } from "#replica/store/store.ts";
import { DELETED_RETENTION_MS } from "#replica/store/write/guard-rows.ts";
import { roundsOf } from "../../support/rounds.ts";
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
const publishAsCustomer: Step = (store, id) =>
  store.putObject("apps", { id, name: "" }, TS, { ofCustomer: { countMax: null } });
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
    return store.patchApp(id, { before, after, unset }, TS).commit;
  };
const sql =
  (text: string): Step =>
  (store, id) =>
    store.transact([{ sql: text, params: [id] }], TS).commit;
const sqlInsert = sql("REPLACE INTO apps (id, settings) VALUES (?, '{}')");
const sqlUpdate = sql("UPDATE apps SET settings = '{}' WHERE id = ?");

const PUBLIC = publish({});
/** Writes of a host that has never seen the rule, all of which win the merge. */
const WINNERS: Record<string, Step[]> = {
  "empty settings": [PUBLIC],
  "other public settings": [publish({ via: true })],
  "a higher column version": [PUBLIC, patch(), patch(), patch()],
  "another kind of rule": [PUBLIC, publish({ ip_deny: ["192.0.2.9"] })],
  "a deletion and a new definition": [PUBLIC, removeApp, PUBLIC],
  "an SQL insert": [sqlInsert],
};

test.each(Object.keys(WINNERS).flatMap((name) => ["a", "z"].map((host) => [name, host])))(
  "an app stays closed after %s on the host %s wins against its rule, until it is published again",
  (name, host) => {
    const stores = [open("m"), open(host), open("edge")] as const;
    run(stores[0], "shop", protect, hostname, machine);
    run(stores[1], "shop", ...(WINNERS[name] as Step[]));
    expect(settle(stores, "shop")).toBe("closed");
    const owner = stores[0].objects.get("apps", "shop")?.nodeId;
    for (const store of stores)
      expect(lostRulesOf(store)).toEqual([
        { app: "shop", rule: "ip_allow", owner, isClosed: true, isLocal: store === stores[0] },
      ]);
    PUBLIC(stores[1], "shop");
    expect([settle(stores, "shop"), stores.flatMap(lostRulesOf)]).toEqual(["open", []]);
    expect(guardsOf(stores[2])).toEqual([]);
  },
);

test.each<[string, Step[], string]>([
  ["a take-over", [takeOver], "closed"],
  ["a patch of another setting", [patch()], "closed"],
  ["a deletion", [removeApp], "closed"],
  ["a customer's definition", [takeOver, publishAsCustomer], "closed"],
  ["a patch that resets the rule", [patch("ip_allow")], "open"],
  ["the rule", [takeOver, protect], "protected"],
  ["an SQL update", [sqlUpdate], "open"],
])("an app that has lost a rule to a concurrent take-over is, after %s", (_name, steps, state) => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", PUBLIC, hostname, machine);
  settle(stores, "shop");
  protect(stores[0], "shop");
  patch()(stores[1], "shop");
  expect(settle(stores, "shop")).toBe("closed");
  run(stores[0], "shop", ...steps);
  expect(settle(stores, "shop")).toBe(state);
});

test("a backend that is published after the merge has dropped the rule is guarded too", () => {
  const [one, two, edge] = [open("one"), open("two"), open("edge")];
  protect(one, "shop");
  run(two, "shop", PUBLIC, hostname);
  for (const store of [one, edge]) copyAll(two, store);
  apply(edge, machine(one, "shop")?.changesets ?? []);
  expect(stateOf(edge, "shop")).toBe("closed");
});

test("the winning owner keeps a guard that arrives before the rule's record", () => {
  const [one, two] = [open("one"), open("two")];
  run(two, "shop", PUBLIC, patch(), hostname);
  protect(one, "shop");
  apply(two, machine(one, "shop")?.changesets ?? []);
  expect([sweep(two), stateOf(two, "shop")]).toEqual([null, "closed"]);
});

test.each([
  ["a new app stays closed", [], "closed"],
  ["a serving app stays open", [PUBLIC, hostname, machine], "open"],
])("%s if a merge drops its deny list, and the loss is reported", (_name, known, state) => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", ...known);
  copyAll(...stores);
  run(stores[0], "shop", settings({ ip_deny: ["192.0.2.9"] }), hostname, machine);
  publish({ via: true })(stores[1], "shop");
  expect(settle(stores, "shop")).toBe(state);
  expect(lostRulesOf(stores[1])).toMatchObject([{ rule: "ip_deny", isClosed: state === "closed" }]);
});

test.each([
  [true, "closed"],
  [false, "open"],
])(
  "a merge that drops routing rules with hasBlockingRoutes %s leaves the app %s",
  (hasBlockingRoutes, state) => {
    const stores = [open("one"), open("two")] as const;
    const column = APP_SETTINGS.toColumn({ routes: [] });
    stores[0].putObject("apps", { id: "shop", name: "", settings: column }, TS, {
      hasBlockingRoutes,
    });
    run(stores[0], "shop", hostname, machine);
    PUBLIC(stores[1], "shop");
    expect(settle(stores, "shop")).toBe(state);
    expect(lostRulesOf(stores[1])).toHaveLength(hasBlockingRoutes ? 1 : 0);
  },
);

const route =
  (path: string, hasBlockingRoutes: boolean, seenRules?: string[]): Step =>
  (store, id) => {
    const action = hasBlockingRoutes
      ? { respond: { status: 404 } }
      : { response_headers: { a: "b" } };
    const column = APP_SETTINGS.toColumn({ routes: [{ match: { path_prefix: path }, ...action }] });
    const conditions = { ...asOwner(store, id), hasBlockingRoutes, seenRules };
    return store.putObject("apps", { id, name: "", settings: column }, TS, conditions);
  };

test.each<[string, Step[], string]>([
  ["a take-over", [takeOver], "closed"],
  ["a source's edit of the other rule", [route("/z", false, ["routes"])], "closed"],
  ["a patch of another setting", [patch()], "closed"],
  ["the blocking route", [route("/admin", true, ["routes"])], "open"],
  ["the same app again", [route("/y", false)], "open"],
  ["a patch that resets the routes", [patch("routes")], "open"],
  ["an SQL update", [sqlUpdate], "open"],
])(
  "an app whose blocking route has lost to another routing rule is, after %s",
  (_name, steps, state) => {
    const stores = [open("one"), open("two")] as const;
    run(stores[0], "shop", route("/admin", true), hostname, machine);
    run(stores[1], "shop", route("/x", false), route("/y", false));
    expect(settle(stores, "shop")).toBe("closed");
    expect(lostRulesOf(stores[1])).toMatchObject([{ rule: "routes", isClosed: true }]);
    run(stores[0], "shop", ...steps);
    expect(settle(stores, "shop")).toBe(state);
  },
);

test("a blocking route that a source replaces with another routing rule leaves the app open", () => {
  const stores = [open("one"), open("two")] as const;
  run(stores[0], "shop", route("/admin", true), hostname, machine);
  settle(stores, "shop");
  route("/x", false, ["routes"])(stores[1], "shop");
  expect([settle(stores, "shop"), stores.flatMap(lostRulesOf)]).toEqual(["open", []]);
});

test("an ambiguous SQL update opens the app, and every host reports it for an hour or until the app is published", () => {
  const stores = [open("one"), open("two"), open("edge")] as const;
  for (const app of ["app1", "app2"]) {
    run(stores[0], app, protect, hostname, machine);
    run(stores[1], app, publish({ via: true }), sqlUpdate);
    expect(settle(stores, app)).toBe("open");
  }
  const reported = () => new Set(lostRulesOf(stores[2]).map((one) => `${one.app} ${one.isClosed}`));
  expect(reported()).toEqual(new Set(["app1 false", "app2 false"]));
  PUBLIC(stores[1], "app1");
  settle(stores, "app1");
  expect(reported()).toEqual(new Set(["app2 false"]));
  write(stores[0], "UPDATE apps SET updated_at = updated_at - ?", BigInt(DELETED_RETENTION_MS));
  settle(stores, "app2");
  expect([reported(), guardsOf(stores[2])]).toEqual([new Set(), []]);
});

test("an edge opens an app whose rule SQL has removed, although the app's owner is down", () => {
  const [one, two, edge] = [open("one"), open("two"), open("edge")];
  run(one, "shop", hostname, machine, protect);
  copyAll(one, two);
  sqlUpdate(two, "shop");
  copyAll(two, edge);
  sweep(edge);
  expect(stateOf(edge, "shop")).toBe("open");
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

test("the collection of tombstones neither ends a conflict nor keeps a later removal from opening the app", () => {
  const [one, two] = [open("one"), open("two")];
  run(one, "shop", protect, hostname, machine);
  run(two, "shop", PUBLIC, removeApp, PUBLIC);
  copyAll(two, one);
  startEpochs(one, 5);
  expect(settle([one], "shop")).toBe("closed");
  run(one, "shop", takeOver, protect, machineIn("started", "-2"));
  startEpochs(one, 5);
  sqlUpdate(one, "shop");
  expect(settle([one], "shop")).toBe("open");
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
    const isBlind = (store: Store) => !guardsOf(store).some((id) => id.startsWith(app));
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
    const isReported = stores.map((one) => lostRulesOf(one).some((loss) => loss.app === app));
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
    const stores = ["one", "two", "three"].map(open);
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

function lostRulesOf(store: Store): readonly LostRule[] {
  return store.readLostRules();
}
