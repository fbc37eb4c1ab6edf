import { expect, test } from "vitest";
import { type Resident, successorAmong } from "./address-bindings.ts";

const host = (name: string, gossipPort?: number, isUp = true): Resident => ({
  name,
  identity: name,
  gossipPort,
  isUp,
});

test.each([
  ["the bound host is merely down", [host("old", 1, false)], undefined],
  ["live members share the address", [host("old", 1), host("new", 2)], undefined],
  ["live restricted hosts share the address", [host("old"), host("new")], undefined],
  ["a new member has the same gossip port", [host("old", 1), host("new", 1)], "new"],
  ["a new host has arrived and the bound one is down", [host("old", 1, false), host("new")], "new"],
  ["a new host has arrived and the bound one has expired", [host("new", 2)], "new"],
])("successorAmong decides who has an address if %s", (_title, residents, name) => {
  expect(successorAmong(residents, ["old"])?.name).toBe(name);
});
