/** Tests how the drain of a host combines with the other cordons, on a real store. */
import { expect, test } from "vitest";
import { TS } from "#replica/store/store-fixture.ts";
import type { Store } from "#replica/store/store.ts";
import { machine, useStores } from "../traffic/guards-fixture.ts";

const open = useStores();
const OF_TOKEN = { ofCustomer: { countMax: null } };

test("a drain cordons all present and new machines except those of Kubernetes, and its end releases them", () => {
  const store = open("worker");
  const ids = Array.from({ length: 150 }, (_, at) => `m${at}`);
  for (const id of [...ids, "k8s:old"]) machine(store, id);
  setDrained(store, true);
  for (const id of ["m0", "new", "k8s:new"]) machine(store, id);
  expect(cordoned(store)).toEqual([...ids, "new"].toSorted());
  expect(store.objects.get("machines", "new")?.checks).toEqual([]);
  setDrained(store, false);
  machine(store, "later");
  expect(cordoned(store)).toEqual([]);
});

test.each([
  ["the operator", undefined],
  ["a token", OF_TOKEN],
])("the end of a drain keeps the cordons that %s has set before and during it", (_, conditions) => {
  const store = open("worker");
  for (const id of ["before", "during", "plain"]) machine(store, id);
  store.actOnObject({ kind: "cordon", id: "before", isCordoned: true }, TS, conditions);
  setDrained(store, true);
  store.actOnObject({ kind: "cordon", id: "during", isCordoned: true }, TS, conditions);
  setDrained(store, false);
  expect(cordoned(store)).toEqual(["before", "during"]);
});

test.each([
  ["the operator", undefined],
  ["a token", OF_TOKEN],
])(
  "a machine that %s uncordons during a drain stays out of service until the drain ends",
  (_, conditions) => {
    const store = open("worker");
    const ids = ["own", "plain"];
    for (const id of ids) machine(store, id);
    store.actOnObject({ kind: "cordon", id: "own", isCordoned: true }, TS, conditions);
    setDrained(store, true);
    for (const id of ids)
      store.actOnObject({ kind: "cordon", id, isCordoned: false }, TS, conditions);
    expect(cordoned(store)).toEqual(ids);
    setDrained(store, false);
    expect(cordoned(store)).toEqual([]);
  },
);

function setDrained(store: Store, isDrained: boolean): void {
  while (store.actOnObject({ kind: "drainHost", isDrained }, TS).existed);
}

function cordoned(store: Store): string[] {
  const sql = "SELECT machine_id FROM checks WHERE status = 'critical' ORDER BY 1";
  return store.databaseForTests.prepare(sql).pluck().all() as string[];
}
