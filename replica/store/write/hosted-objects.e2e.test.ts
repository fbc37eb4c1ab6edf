import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import type { HostedMachine } from "#model/rows/hosted-machine.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import type { Changeset } from "../../types.ts";
import { apply, rowsOf, StoreFolder, TS } from "../store-fixture.ts";
import type { Store } from "../store.ts";

const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../schema"));
let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test.each([false, true])(
  "after two members' writes have raced, one more write gives both the wanted rows (owner rule: %s)",
  (hasOwnerRule) => {
    const [old, current] = ["old", "current"].map((name) => open(name, hasOwnerRule)) as [
      Store,
      Store,
    ];
    for (let seed = 0; seed < 60; seed += 1) {
      const prng = createPrng(seed);
      const random = (): HostedMachine | null =>
        prng.below(3) === 0
          ? null
          : machine({
              state: prng.pick(["started", "stopped"]) ?? "",
              services: [service(prng.pick(["web", "admin"]) ?? "", prng.below(3))],
              isCordoned: prng.below(3) === 0,
              updatedAtMs: prng.below(3),
            });
      const late = prng.shuffle([
        ...put(old, random()),
        ...put(old, random()),
        ...put(old, random()),
      ]);
      const wanted = random();
      const written = put(current, wanted);
      // The current member sees every intermediate state, including parts of rows.
      for (const changeset of late) {
        apply(current, [changeset]);
        written.push(...put(current, wanted));
      }
      apply(old, written);
      for (const store of [old, current]) {
        expect(put(store, wanted), `seed ${seed}`).toEqual([]);
        expect(store.hosted.listIds("r"), `seed ${seed}`).toEqual(wanted ? [ID] : []);
      }
    }
  },
);

test("the write rate limit delays updates and inserts, but not a write that takes a machine out of service", () => {
  const store = open("member", false);
  const limited = (wanted: HostedMachine | null) =>
    store.hosted.putMachine({ ...WRITE, machine: wanted, mayInsert: false, mayUpdate: false }, TS)
      .outcome;
  expect(limited(machine())).toBe("delayed");
  const critical = { checks: [{ service: "web", name: "up", status: "critical" }] };
  for (const change of [{ state: "stopped" }, { isCordoned: true }, critical]) {
    put(store, machine());
    expect(limited(machine({ updatedAtMs: 2 }))).toBe("delayed");
    expect(limited(machine(change))).toBe("withdrawn");
    expect(limited(machine())).toBe("delayed");
  }
  expect(limited(null)).toBe("deleted");
});

test("a hosted machine belongs to its host, and is not among the member's own or another host's rows", () => {
  const store = open("member", true);
  put(store, machine());
  expect(rowsOf(store, "SELECT node_id FROM machines UNION SELECT node_id FROM services")).toEqual([
    ["r"],
  ]);
  expect(store.readShapes(0n).shapes).toEqual([]);
  expect(() => store.deleteObject("machines", ID, TS)).toThrow("owned by node r");
  for (const host of ["", "r2", "q"]) expect(store.hosted.listIds(host)).toEqual([]);
});

function open(name: string, hasOwnerRule: boolean): Store {
  return folder.open(name, { schemaFiles, hasOwnerRule });
}

function put(store: Store, wanted: HostedMachine | null): Changeset[] {
  return [...(store.hosted.putMachine({ ...WRITE, machine: wanted }, TS).commit?.changesets ?? [])];
}

function machine(fields: Partial<HostedMachine> = {}): HostedMachine {
  const base = { id: ID, appId: "app", region: "ams", state: "started", isCordoned: false };
  return { ...base, updatedAtMs: 1, services: [service("web", 0)], checks: [], ...fields };
}

function service(name: string, softLimit: number) {
  return { name, address: "192.0.2.1:80", protocol: "http", softLimit, hardLimit: 0 };
}

const ID = "r~m";
const WRITE = { host: "r", id: ID, mayInsert: true, mayUpdate: true };
