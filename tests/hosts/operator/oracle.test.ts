import { expect, test } from "vitest";
import type { HostDump } from "./host-messages.ts";
import { Oracle } from "./oracle.ts";

test("the oracle requires the last acknowledged write, or a later one that got no response", () => {
  const oracle = oracleOf("first", "second");
  oracle.record({ key: KEY, value: "third", host: "a", version: null, isAcknowledged: false });
  expect(accepted(oracle, [null, "first", "second", "third"])).toEqual(["second", "third"]);
});

test("the oracle excuses only the writes that neither a surviving host nor the disk's copy has", () => {
  const values = ["first", "second", "third"];
  const [wiped, rolledBack] = [oracleOf(...values), oracleOf(...values)];
  wiped.diskDestroyed("a", 0, [dumpOf("first"), dumpOf("second")]);
  rolledBack.diskDestroyed("a", 3, [dumpOf("first")]);
  expect(accepted(wiped, [null, ...values])).toEqual(["second", "third"]);
  expect(accepted(rolledBack, [null, ...values])).toEqual(["third"]);
});

test.each([
  [2, [null]],
  [0, [null, "first"]],
])("after a wipe, a survivor without the row and with %i versions allows %j", (head, allowed) => {
  const oracle = oracleOf("first", null);
  oracle.diskDestroyed("a", 0, [{ ...dumpOf(null), versions: { id: [[1, head]] } }]);
  expect(accepted(oracle, [null, "first"])).toEqual(allowed);
});

test("the oracle rejects hosts that disagree, and a route that differs from the rows", () => {
  const oracle = oracleOf("first");
  oracle.diskDestroyed("a", 0, []);
  const check = (other: HostDump) =>
    oracle.check(
      new Map([
        ["a", dumpOf("first")],
        ["b", other],
      ]),
      () => false,
    );
  expect(check(dumpOf("first"))).toEqual([]);
  expect(check(dumpOf(null))).toHaveLength(1);
  expect(check({ ...dumpOf("first"), routes: { "shop.test": "" } })).toHaveLength(1);
});

const KEY = "apps/shop";

function oracleOf(...values: readonly (string | null)[]): Oracle {
  const oracle = new Oracle();
  for (const [at, value] of values.entries()) {
    const version = { actorId: "id", number: at + 1 };
    oracle.record({ key: KEY, value, host: "a", version, isAcknowledged: true });
  }
  return oracle;
}

function dumpOf(value: string | null): HostDump {
  return {
    values: value === null ? {} : { [KEY]: value },
    routes: {},
    versions: {},
    epoch: 0,
    audits: 0,
  };
}

function accepted(oracle: Oracle, values: readonly (string | null)[]): (string | null)[] {
  return values.filter(
    (value) => oracle.check(new Map([["a", dumpOf(value)]]), () => false).length === 0,
  );
}
