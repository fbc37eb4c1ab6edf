import { expect, test } from "vitest";
import type { ConditionView } from "#model/conditions/condition-views.ts";
import { type ConditionCode, CONDITIONS } from "#model/conditions/declarations.ts";
import { conditionProblem, groupByCondition } from "./host-conditions.ts";

function problemOf(code: ConditionCode, subject = "", node = "edge") {
  const view = { ...CONDITIONS[code], code, cluster: "regional", subject, message: subject };
  return conditionProblem(view as Partial<ConditionView> as ConditionView, node);
}

test.each<ConditionCode>([
  "app-failing",
  "app-slow",
  "backend-failing",
  "relay-share-full",
  "certificate-missing",
  "stored-certificates-expired",
  "stored-certificates-early",
  "machine-address-reused",
  "name-claimed",
  "port-conflict",
  "access-rule-conflict",
])("%s, which one app or a visitor can cause, is a warning", (code) => {
  expect(problemOf(code).severity).toBe("warning");
});

test.each<ConditionCode>(["host-down", "relay-unreachable", "relay-full", "disk-fault"])(
  "%s, which is a fault of the platform, is critical",
  (code) => expect(problemOf(code).severity).toBe("critical"),
);

test("a condition that many edges report is grouped for each app", () => {
  const problems = ["a", "b", "c", "d"].flatMap((node) =>
    ["shop", "blog"].map((app) => problemOf("backend-failing", app, node)),
  );
  expect(groupByCondition(problems)).toMatchObject([
    { app: "shop", message: "On a: shop (likewise b, c, d)" },
    { app: "blog", message: "On a: blog (likewise b, c, d)" },
  ]);
});
