/** Checks that every declared condition has an owner, and appears wherever its severity requires. */
import { closeSync, mkdtempDisposableSync, openSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { CONDITION_CODES, CONDITIONS } from "#model/conditions/declarations.ts";
import { installationOf, remedyOf } from "#model/conditions/remedies.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { conditionLines } from "#cli/commands/monitor/problem-lines.ts";
import { installationFor, startHint, SYSTEM_CONFIG } from "#cli/config/system-host.ts";
import { createReport } from "#proxy/control/monitoring/dashboard/fleet/own-report.ts";
import { hostConditions } from "#proxy/control/monitoring/problems/host-conditions.ts";
import { createAlertingLog } from "#watchdog/alerting-log.ts";
import { PipeReader } from "#watchdog/core/pipe-messages.ts";
import { ProcessMetrics } from "#watchdog/driver/process-metrics.ts";
import { watchdogMetrics } from "#watchdog/metric-declarations.ts";
import { shareConditions } from "#watchdog/process-conditions.ts";
import { isCode, isTestCode, readTree } from "../support/source-tree.ts";

shareConditions();
const slots = MetricSlots.allocate(watchdogMetrics(["main"]), 1);
const metrics = new ProcessMetrics(slots.writer(0), ["main"]);

function viewsOf(code: string) {
  const conditions = hostConditions();
  const state = {
    node: "e",
    nowMs: 0,
    hosts: [],
    isStale: false,
    connections: 0,
    sampler: { points: [], flows: [] },
  };
  metrics.readProcess();
  return {
    status: conditionLines(conditions),
    dashboard: createReport({ ...state, conditions }).problems,
    gauge:
      slots.read("patina_conditions").series[CONDITION_CODES.findIndex((one) => one === code)]
        ?.value,
  };
}

test.each(CONDITION_CODES)(
  "%s is in every view until it is cleared, and alerts by its severity",
  (code) => {
    const { label, severity, isAppFault, subject = "none" } = CONDITIONS[code];
    const isWarning = severity === "warning" || isAppFault === true;
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-conditions-"));
    const pipe = join(directory.path, "pipe");
    const beatFd = openSync(pipe, "w");
    const log = createAlertingLog({ level: "error", beatFd });
    raiseCondition(log, code, "the cause", { [subject]: "one" });
    closeSync(beatFd);
    expect(viewsOf(code)).toMatchObject({
      status: [`${label.padEnd(8)} the cause`, expect.stringMatching(/fix: [A-Z][^{]+$/)],
      dashboard: [{ code, severity: isWarning ? "warning" : "critical" }],
      gauge: 1,
    });
    const alerts = ["critical", "error"].includes(severity) ? [{ alert: { kind: code } }] : [];
    expect(new PipeReader().take(readFileSync(pipe))).toMatchObject(alerts);
    clearCondition(log, code);
    expect(viewsOf(code)).toEqual({ status: [], dashboard: [], gauge: 0 });
  },
);

test("every declared condition is named in a module that raises conditions", () => {
  const owners = readTree().filter(
    ({ path, text }) =>
      isCode(path) && !isTestCode(path) && /(?:raise|set|list)Condition\(/.test(text),
  );
  expect(
    CONDITION_CODES.filter((code) => !owners.some(({ text }) => text.includes(`"${code}"`))),
  ).toEqual([]);
});

test.each([
  ["0::/system.slice/patina-agent.service\n", {}, "systemctl restart patina-agent"],
  ["0::/system.slice/ssh.service\n", {}, "restart Patina"],
  ["0::/\n", { KUBERNETES_SERVICE_HOST: "api" }, "kubectl"],
])("a remedy fits the installation in the control group %j", (cgroup, env, text) => {
  expect(remedyOf("table-full", installationOf({ cgroup, env, isContainer: false }))).toContain(
    text,
  );
});

test("only a packaged host is instructed to start Patina with systemctl", () => {
  expect(startHint(installationFor(SYSTEM_CONFIG, () => true))).toContain("systemctl start");
  expect(startHint(installationFor("edge.toml", () => true))).toContain("patina run");
});
