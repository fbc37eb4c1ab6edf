import { expect, test } from "vitest";
import { describeMissing } from "./missing-parts.ts";

test("for a member that cannot approve, the remedy has a command for each part, with the rules first", () => {
  const wanted = {
    query: { app: "shop", settings: {}, hostnames: [{ id: "shop.test" }] },
    values: new Map([["ip_allow", ["10.0.0.1"]]]),
  };
  const differences = { isGranted: false, settings: [], hostnames: [], cost: 0 };
  const host = { host: "home", isOpen: false, canApprove: false };
  expect(describeMissing(wanted, differences, host)?.command?.split(" && ")).toEqual([
    `patina apps set --create shop 'ip_allow=["10.0.0.1"]'`,
    "patina hostnames add shop.test --app shop",
    "patina grants add --host home --app shop",
  ]);
});
