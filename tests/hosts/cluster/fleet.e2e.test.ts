/**
 * Tests the dashboard's API with real processes: two edges in `ams`, of which one is outside the global
 * cluster, and an edge and a worker host in `nrt`. It runs only in `npm run test:full`.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import type * as Views from "#proxy/table-builder/views/view-schemas.ts";
import type * as Api from "#proxy/control/monitoring/dashboard/api-schemas.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const POISON = "poison";

async function read<Body>(host: TestHost, path: string): Promise<Body> {
  const { status, text } = await host.api("GET", `/v1/${path}`);
  // `until` retries after an error that has a code.
  if (status === 503) throw Object.assign(new Error(text), { code: "EDGE_SILENT" });
  expect({ status, text }).toMatchObject({ status: 200 });
  return JSON.parse(text) as Body;
}

describe.runIf(IS_FULL)("a fleet with a cluster per region", () => {
  let cluster: Cluster;
  let ams: TestHost;
  let nrt: TestHost;
  let worker: TestHost;
  const hasProblem = async (kind: FleetProblem["kind"], subject: string): Promise<boolean> => {
    const { problems } = await read<Api.Fleet>(ams, "fleet");
    return problems.some((one) => one.kind === kind && one.subject === subject);
  };

  beforeAll(async () => {
    const [first, second] = await globalListeners(2);
    const [inAms, inNrt] = [{ replica: { region: "ams" } }, { replica: { region: "nrt" } }];
    const faults = {
      fault: {
        enabled: true,
        stall_row: { table: "machines", column: "region", value: POISON, at: "throw" },
      },
      watchdog: { allow_fault_injection: true },
    };
    cluster = await Cluster.create([
      { name: "ams-1", kind: "edge", config: { ...inAms, global: first!.section } },
      { name: "ams-2", kind: "edge", bootstrap: ["ams-1"], config: inAms },
      { name: "worker", kind: "worker", config: inNrt },
      {
        name: "nrt-1",
        kind: "edge",
        bootstrap: ["worker"],
        config: { ...inNrt, ...faults, global: second!.section },
      },
    ]);
    [ams, nrt, worker] = [cluster.host("ams-1"), cluster.host("nrt-1"), cluster.host("worker")];
    await cluster.start("ams-1", "ams-2", "worker", "nrt-1");
    await worker.publish("shop.test", await cluster.startMachine("shop"));
    await ams.routes("shop.test", "shop");
  });

  afterAll(() => cluster.close());

  test("one edge shows the edges of both clusters, and the traffic and distance between the regions", async () => {
    await until("the overview is complete", async () => {
      await ams.request("shop.test");
      const { edges, links, totals } = await read<Api.Fleet>(ams, "fleet");
      // A forwarded request is part of one flow only.
      expect(links.filter((one) => one.from === "nrt" && one.requests_per_second > 0)).toEqual([]);
      const link = links.find(({ from, to }) => from === "ams" && to === "nrt");
      const isLinked = link !== undefined && link.requests_per_second > 0 && link.rtt_ms !== null;
      return (
        isLinked &&
        totals.p50_ms !== null &&
        edges.filter(({ state }) => state === "ok").length === 3
      );
    });
  });

  test("an app's traffic totals count a request at the edge that received it", async () => {
    const totals = () => read<Api.AppTraffic>(nrt, "apps/shop/traffic");
    await nrt.request("shop.test");
    await until("the request is counted", async () => (await totals()).requests > 0);
    const { requests, errors, bytes_out, latency } = await totals();
    expect([requests, errors, latency.counts.reduce((sum, count) => sum + count)]).toEqual([
      1, 0, 1,
    ]);
    expect(bytes_out).toBeGreaterThan(0);
  });

  test("an app in another region can be found, and only that region lists its machine", async () => {
    expect(await read(ams, "search?q=SHOP.t")).toMatchObject({
      apps: [{ id: "shop", hostnames: ["shop.test"] }],
    });
    expect(await read(ams, "apps/shop/detail")).toMatchObject({
      hostnames: [{ hostname: "shop.test" }],
    });
    expect(await read(ams, "apps/shop/machines")).toMatchObject({
      total: 0,
      regions: [{ region: "nrt" }],
    });
    expect(await read(nrt, "explain?url=shop.test")).toMatchObject({
      machines: [{ id: "shop", traffic: "active" }],
    });
    expect(await read(worker, "whoami")).toMatchObject({
      kind: "worker",
      scope: "admin",
      has_auth: true,
    });
  });

  test("another region's problem is in patina status and explain, and a rule to that region is not one", async () => {
    const command = async (...words: string[]) =>
      (await runPatina([...words, "--config", ams.configFile])).stdout;
    await worker.api("PUT", "/v1/apps/shop", { settings: { sticky_header: "$http_x_id" } });
    await ams.api("PUT", "/v1/hostnames/front.test", { app: "front" });
    const routes = [{ to: { app: "shop" } }, { to: { app: "absent" } }];
    await ams.api("PUT", "/v1/apps/front", { settings: { routes } });
    const [open, absent] = ["The app shop may not work as intended", "leads to absent"];
    for (const [words, text] of [
      [["status"], open],
      [["explain", "shop.test"], open],
      [["status"], absent],
    ] as const)
      await until(`${words[0]} prints "${text}"`, async () =>
        (await command(...words)).includes(text),
      );
    expect(await command("status")).not.toContain("leads to shop");
  });

  test("a change that crashes a thread shows up in another region, and can be inspected and released", async () => {
    const setRegion = (region: string) =>
      worker.api("POST", "/v1/transactions", [`UPDATE machines SET region = '${region}'`]);
    await setRegion(POISON);
    await until("the quarantine is a problem", () => hasProblem("quarantine", "nrt-1"));
    const [stall] = (await read<Api.Stalls>(nrt, "stalls")).stalls;
    expect(stall).toMatchObject({
      kind: "crash",
      thread: "table",
      work: expect.stringContaining("machines"),
    });
    expect(stall?.stack).not.toEqual([]);
    const { entries } = await read<Api.QuarantineList>(nrt, "quarantine");
    expect(entries).toMatchObject([{ app: "shop", stall: stall?.id }]);
    expect((await nrt.api("POST", "/v1/quarantine/c99/release")).status).toBe(404);
    expect((await nrt.api("POST", `/v1/quarantine/${entries[0]?.id}/release`)).status).toBe(200);
    await nrt.logged("hold-ended");
    await setRegion("nrt");
  });

  test("a host that stops is a problem, also in another region", async () => {
    await Promise.all([worker.end(), cluster.host("ams-2").end()]);
    await until("the worker host is down", () => hasProblem("host-down", "worker"));
    await until("the edge is down", () => hasProblem("host-down", "ams-2"));
  });

  test("the history names the writer of a change, and survives a restart", async () => {
    await ams.put("/v1/hostnames/blog.test", { app: "blog" });
    const changesOf = async () => (await read<Views.History>(ams, "history?app=blog")).changes;
    await until("the change is recorded", async () => (await changesOf()).length > 0);
    const before = await changesOf();
    expect(before).toMatchObject([{ kind: "hostname", action: "added", writer: "ams-1" }]);
    await ams.end();
    await cluster.start("ams-1");
    await until("the API responds", async () => (await changesOf()).length > 0);
    expect(await changesOf()).toEqual(before);
  });
});
