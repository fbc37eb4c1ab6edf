/** Tests the recovery of a stuck edge, and the floor of ready edges, while disks are stalled or slow. */
import { mkdtempDisposableSync, realpathSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { listStalls } from "#watchdog/stall-files.ts";
import { openSupervised } from "#watchdog/supervisor/fixtures/supervised-edge.ts";
import { Cluster, type TestHost } from "../../../support/cluster-fixture.ts";
import { get, until } from "../../../support/request-fixture.ts";
import { SickHost } from "./sick-host.ts";

/** Returns a host whose disk holds the temporary directories that have this prefix. */
function createHost(prefix: string): SickHost {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-sick-"));
  onTestFinished(() => directory.remove());
  return new SickHost(directory.path, join(realpathSync(tmpdir()), prefix));
}

async function start() {
  const host = createHost("patina-supervisor-");
  const edge = openSupervised({ env: host.env });
  onTestFinished(() => host.setDisk("healthy"));
  await edge.line("edge-ready");
  return { host, edge };
}

test("a deadlock and a crash each restart the edge while its disk is stalled", async () => {
  const { host, edge } = await start();
  host.setDisk("stalled");
  await edge.requestOnce("/block").catch((error: unknown) => error);
  expect(await edge.line("loop-stalled")).toMatchObject({ loop: "main", breadcrumb: "change 42" });
  expect(await edge.line("edge-bounced")).toMatchObject({ signal: "SIGKILL" });
  await edge.line("edge-ready", 2);
  await edge.requestOnce("/crash").catch((error: unknown) => error);
  expect((await edge.line("evidence-lost"))["msg"]).toContain("the fixture was told to crash");
  expect(await edge.line("edge-bounced", 2)).toMatchObject({ exitCode: 1 });
});

test("the audit records a blocking file operation on the main thread", async () => {
  const { host, edge } = await start();
  const file = join(edge.stateFolder, "go-on");
  writeFileSync(file, "");
  host.audit(0, (await edge.info()).pid);
  await edge.request("/late");
  expect(host.findings).toContain(`node-MainThread: access ${file}`);
});

test("a stall report is on disk before the restart when each write takes 100 ms", async () => {
  const { host, edge } = await start();
  host.setDisk("slow");
  await edge.requestOnce("/block").catch((error: unknown) => error);
  const { stall } = await edge.line("edge-bounced");
  expect(listStalls(edge.stateFolder)).toEqual([stall]);
});

test("an edge with a stalled disk withdraws once it lags, but not while the other edge's disk is stalled too", async () => {
  const hosts = [createHost("patina-cluster-"), createHost("patina-cluster-")] as const;
  const edge = {
    kind: "edge",
    bootstrap: ["worker"],
    config: { readiness: { budget_ms: 2_000 } },
  } as const;
  const cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    { ...edge, name: "east", env: hosts[0].env },
    { ...edge, name: "west", env: hosts[1].env },
  ]);
  const heal = (): void => hosts.forEach((host) => host.setDisk("healthy"));
  onTestFinished(() => (heal(), cluster.close()));
  await cluster.start("worker", "east", "west");
  const [worker, east, west] = [cluster.host("worker"), cluster.host("east"), cluster.host("west")];
  const reaches = (host: TestHost, ready: boolean, reason: string): Promise<void> =>
    until(`${host.options.name} is ${reason}, with ready ${ready}`, async () => {
      const body = JSON.parse((await get(host.metricsPort, "/readyz")).text);
      return body.ready === ready && body.reason === reason;
    });

  hosts[0].setDisk("stalled");
  await worker.put("/v1/apps/one", { name: "one" });
  await reaches(east, false, "behind");
  hosts[1].setDisk("stalled");
  await worker.put("/v1/apps/two", { name: "two" });
  for (const host of [west, east]) await reaches(host, true, "behind");
  heal();
  for (const host of [west, east]) await reaches(host, true, "caught up");
});
