/**
 * Tests the files in `deploy/prometheus/` and `deploy/grafana/` with a real Prometheus that scrapes
 * a running cluster.
 */
import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import {
  PROMETHEUS_DIRECTORY,
  readPanelQueries,
  readPrometheusFile,
  readRules,
} from "../../repository/monitoring-files.ts";
import { needs } from "../../support/peer-tests.ts";
import { get, LIMIT_MS, until } from "../../support/request-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

/**
 * Conditions that hold for a moment while a process is replaced. Their `for` clause covers that. A new
 * replica is its cluster's only member until it has rejoined.
 */
const PENDING_IN_UPGRADE = /^Patina(?:Down|NotReady|ReplicaDown|MembersLost|AppMetricsDown)$/;

const PLATFORM_FAULTS = "instance:patina_platform_faults:evidence";

let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let machine: TestMachine;
let prometheus: ChildProcess;
let port = 0;

test("the alerting rules pass their promtool cases", needs("prometheus"), () => {
  const { status, stdout, stderr } = spawnSync(
    "promtool",
    ["test", "rules", "alerting-rules.test.yml"],
    { cwd: PROMETHEUS_DIRECTORY, encoding: "utf8" },
  );
  expect({ status, stdout, stderr }).toMatchObject({ status: 0 });
});

describe("a scraped cluster", needs("prometheus"), () => {
  beforeAll(async () => {
    ({ cluster, worker, edge } = await Cluster.pair());
    await cluster.start("worker", "edge");
    machine = await cluster.startMachine("one");
    await worker.publish("one.test", machine);
    await edge.routes("one.test", "one");
    await startPrometheus();
    await until("all three targets are up", async () => (await query("up == 1")).length === 3);
  });

  afterAll(async () => {
    prometheus.kill("SIGKILL");
    await once(prometheus, "exit");
    await cluster.close();
  });

  test("raises no alert while it is healthy or being upgraded", async () => {
    const traffic = new Traffic(edge, { pauseMs: 20 });
    await rulesHaveRun();
    expect(await query("last_over_time(ALERTS[1h])")).toEqual([]);
    for (const host of [edge, worker]) {
      expect(await callPatina(["upgrade", "--config", host.configFile])).toMatchObject({
        code: 0,
      });
    }
    await rulesHaveRun();
    expect(await traffic.stop()).toEqual([]);

    await expect.poll(() => query("ALERTS"), { timeout: LIMIT_MS }).toEqual([]);
    const alerts = await query("last_over_time(ALERTS[1h])");
    const unexpected = alerts.filter(
      ({ alertname = "", alertstate }) =>
        alertstate !== "pending" || !PENDING_IN_UPGRADE.test(alertname),
    );
    expect(unexpected).toEqual([]);
  });

  test("returns data for every panel and recording rule", async () => {
    const dead = await cluster.startMachine("dead");
    dead.kill();
    await worker.put("/v1/machines/dead", dead.document("one"));
    await worker.put("/v1/apps/one", {
      name: "one",
      settings: {
        cache: true,
        rate_limits: [{ requests: 1, window_ms: 3_600_000, path_prefix: "/limited" }],
      },
    });
    await worker.put("/v1/apps/empty", { name: "empty" });
    await worker.put("/v1/hostnames/empty.test", { app: "empty" });

    const recorded = readRules("recording").map(({ record = "" }) => ({
      panel: record,
      expr: record,
    }));
    const panelsWithoutData = async (): Promise<string[]> => {
      for (const path of ["/", "/limited", "/limited"]) await edge.request("one.test", path);
      await edge.request("empty.test");
      const empty: string[] = [];
      for (const { panel, expr } of [...readPanelQueries(), ...recorded]) {
        // The filter removes NaN, which Grafana would not draw.
        if ((await query(`(${withVariables(expr)}) > -Inf`)).length === 0) empty.push(panel);
      }
      return empty;
    };
    await expect.poll(panelsWithoutData, { timeout: LIMIT_MS, interval: 500 }).toEqual([]);
  });

  test("attributes the errors of a dead app to that app", async () => {
    await expect
      .poll(() => query('patina_conditions{code="app-failing"} > 0'), { timeout: LIMIT_MS })
      .toHaveLength(1);
    await rulesHaveRun();
    expect(await query(`${PLATFORM_FAULTS}{instance=~".*:${edge.metricsPort}"} == 0`)).toHaveLength(
      1,
    );
  });

  test("notices a host that stops, and attributes errors to the platform", async () => {
    await worker.end();
    const alert = `ALERTS{alertname="PatinaDown", instance="127.0.0.1:${worker.metricsPort}"}`;
    await expect.poll(() => query(alert), { timeout: LIMIT_MS }).toHaveLength(1);
    await expect.poll(() => query(`${PLATFORM_FAULTS} > 0`), { timeout: LIMIT_MS }).toHaveLength(1);
  });
});

/** Starts Prometheus with the example config, changing only its targets and intervals. */
async function startPrometheus(): Promise<void> {
  const directory = join(cluster.folder, "prometheus");
  cpSync(PROMETHEUS_DIRECTORY, directory, { recursive: true });
  const config = readPrometheusFile("prometheus.yml") as {
    scrape_configs: { static_configs: { targets: string[] }[] }[];
  };
  const [hosts, apps] = config.scrape_configs.map((job) => job.static_configs[0]!);
  hosts!.targets = [edge, worker].map((host) => `127.0.0.1:${host.metricsPort}`);
  apps!.targets = [edge.apiAddress];
  const global = { scrape_interval: "1s", evaluation_interval: "1s" };
  writeFileSync(join(directory, "prometheus.yml"), stringify({ ...config, global }));
  const token = await callPatina([
    "tokens",
    "create",
    "prometheus",
    "--metrics",
    "--config",
    edge.configFile,
  ]);
  expect(token).toMatchObject({ code: 0 });
  writeFileSync(join(directory, "edge-1.token"), token.stdout);
  [port = 0] = await freePorts(1);
  const flags = [
    "--config.file=prometheus.yml",
    "--storage.tsdb.path=data",
    `--web.listen-address=127.0.0.1:${port}`,
  ];
  prometheus = spawn("prometheus", flags, { cwd: directory, stdio: "ignore" });
  await until("Prometheus is ready", async () => (await get(port, "/-/ready")).status === 200);
}

/** Waits until Prometheus has evaluated the rules three more times. */
async function rulesHaveRun(): Promise<void> {
  const nowSecs = Date.now() / 1000;
  const series = "instance:patina_http_requests:rate5m";
  const evaluated = `timestamp(${series}) > ${nowSecs + 3}`;
  await until("the rules have been evaluated", async () => (await query(evaluated)).length > 0);
}

/** Runs an instant query and returns the labels of each series. */
async function query(expr: string): Promise<Record<string, string | undefined>[]> {
  const { status, text } = await get(port, `/api/v1/query?query=${encodeURIComponent(expr)}`);
  if (status !== 200) throw new Error(`${expr}: ${text}`);
  const { data } = JSON.parse(text) as { data: { result: { metric: Record<string, string> }[] } };
  return data.result.map(({ metric }) => metric);
}

/** Substitutes the variables as Grafana does with all hosts and the app `one` selected. */
function withVariables(expr: string): string {
  return expr
    .replaceAll("$__rate_interval", "1m")
    .replaceAll("$instance", ".+")
    .replaceAll("$app", "one");
}
