import { expect, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { protect } from "#model/settings/protected-settings.ts";
import { settingsRow } from "#routing/rows-fixture.ts";
import { LostRules } from "./lost-rules.ts";

const APP = settingsRow(protect({ ip_allow: [] }, ["ip_allow"]));

test("each weakening is logged, and the status lists one that replaces another host's change until the next", () => {
  const host = new ConditionsFixture();
  const lost = new LostRules(host.log);
  const column = String(APP.row?.["settings"]);
  const change = (node: string, rules: string[]) => {
    lost.ruleChanged({ app: "a", node, rules, before: column, column });
    return host.messages();
  };
  expect([change("one", ["ip_allow"]), change("one", ["ip_allow"])]).toEqual([[], []]);
  expect(change("two", ["ip_allow"])).toEqual([
    "a change on the host two has weakened ip_allow of the app a",
  ]);
  expect(change("two", [])).toEqual([]);
  expect(host.events).toEqual(Array(3).fill("access-rule-removed"));
});
