import { expect, test } from "vitest";
import { RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { Split } from "#routing/rules/split.ts";
import { admitsVersion } from "#routing/pick/steering.ts";
import { canaryOf, type Destination, promoted, withCanary } from "./rollout-split.ts";

const ABORTED = withCanary("a", [], { version: "v2" }, 0);

test.each([0, 10])(
  "a new canary keeps traffic from the previous one, which had %i percent",
  (percent) => {
    const next = withCanary(
      "a",
      withCanary("a", [], { version: "v2" }, percent),
      { version: "v3" },
      0,
    );
    expect(servedBy(next)).toEqual(["v1"]);
    expect(servedBy(withCanary("a", next, canaryOf("a", next), 50))).toEqual(["v1", "v3"]);
  },
);

test("an aborted version can become the canary again", () => {
  const again = withCanary(
    "a",
    withCanary("a", ABORTED, { version: "v3" }, 0),
    { version: "v2" },
    5,
  );
  expect([again.length, servedBy(again)]).toEqual([3, ["v1", "v2"]]);
});

test("promoting a version drops the excluded versions from the split", () => {
  const to = promoted("a", withCanary("a", ABORTED, { version: "v3" }, 5));
  expect(to).toEqual([{ version: "v3", weight: 100 }]);
  expect(
    withCanary("a", withCanary("a", to, { version: "v4" }, 0), { version: "v5" }, 0),
  ).toHaveLength(2);
});

test("promoting a service keeps an aborted version excluded, and ends the rollout", () => {
  const to = promoted("a", withCanary("a", ABORTED, { service: "next" }, 5));
  expect(servedBy(to)).toEqual(["v1", "v3"]);
  expect(() => promoted("a", to)).toThrow(/no rollout in progress/);
  expect(servedBy(withCanary("a", to, { version: "v3" }, 0))).toEqual(["v1"]);
});

test("a rollout is rejected when the split has no space for another excluded version", () => {
  let to: Destination[] = [];
  for (let at = 0; at < 15; at += 1) to = withCanary("a", to, { version: `x${at}` }, 0);
  expect(servedBy(to)).toEqual(["v1", "v2", "v3"]);
  expect(() => withCanary("a", to, { version: "v2" }, 0)).toThrow(/rollout clear a/);
});

test("a split with three active destinations is not a rollout", () => {
  expect(() => canaryOf("a", [{ version: "v2" }, { version: "v3" }, {}])).toThrow(/no rollout/);
});

/** Returns which of three versions get traffic from a split, which must be valid. */
function servedBy(to: readonly Destination[]): string[] {
  expect(RULE_SETTINGS.split.read({ to })).toBeDefined();
  const { destinations } = new Split({ to });
  return ["v1", "v2", "v3"].filter((version) =>
    destinations.some((one) => admitsVersion(one, version)),
  );
}
