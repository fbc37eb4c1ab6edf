/** Checks the Prometheus rules and Grafana dashboards against the manual, without Prometheus. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readPanelQueries, readPrometheusFile, readRules } from "./monitoring-files.ts";
import { ROOT } from "../support/source-tree.ts";

const alerts = readRules("alerting");

test("the runbook has one entry for each alert, and each alert links to its entry", () => {
  const path = "docs/operations/runbook.md";
  const entries = [...readFileSync(join(ROOT, path), "utf8").matchAll(/^### (.+)$/gm)];
  expect(alerts.map(({ alert, annotations }) => [alert, annotations?.runbook_url])).toEqual(
    entries.map(([, name]) => [name, `${path}#${name!.toLowerCase()}`]),
  );
});

test("each alert has a promtool case in which it fires and one in which it does not", () => {
  const { tests } = readPrometheusFile("alerting-rules.test.yml") as {
    tests: { alert_rule_test: { alertname: string; exp_alerts?: unknown[] }[] }[];
  };
  const cases = tests.flatMap((one) => one.alert_rule_test);
  const names = new Set(alerts.map(({ alert }) => alert));
  for (const isFiring of [true, false]) {
    const matching = cases.filter((one) => (one.exp_alerts !== undefined) === isFiring);
    expect(new Set(matching.map((one) => one.alertname))).toEqual(names);
  }
});

test("rules and panels use only documented metrics and recorded series", () => {
  const reference = readFileSync(join(ROOT, "docs/reference/metrics.md"), "utf8");
  const recording = readRules("recording");
  const recorded = new Set(recording.map(({ record }) => record));
  const used = [...alerts, ...recording, ...readPanelQueries()].flatMap(
    ({ expr }) => expr.match(/[\w:]*patina_[\w:]+/g) ?? [],
  );
  const isKnown = (name: string): boolean =>
    recorded.has(name) || reference.includes(`\`${name.replace(/_bucket$/, "")}\``);
  expect(used.length).toBeGreaterThan(0);
  expect(used.filter((name) => !isKnown(name))).toEqual([]);
});
