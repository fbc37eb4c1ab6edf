/** Tests a real edge that has started empty, and cannot reach its bootstrap peer. */
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { get } from "../../support/request-fixture.ts";

test("an incomplete edge denies no object's existence, and stays unready across a restart until the loss is accepted", async () => {
  const cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    { name: "edge", kind: "edge", bootstrap: ["worker"] },
  ]);
  onTestFinished(() => cluster.close());
  const edge = cluster.host("edge");
  const patina = async (...args: string[]) =>
    (await callPatina([...args, "--config", edge.configFile])).stdout;
  edge.start();
  await edge.logged("replica-started");
  await edge.publish("own.test", await cluster.startMachine("own"));
  await edge.end();
  const from = edge.log.length;
  edge.start();
  await edge.logged("replica-started", { from });

  const requests = [
    ["DELETE", "/v1/hostnames/old.test"],
    ["GET", "/v1/hostnames/old.test"],
    ["POST", "/v1/machines/old/cordon"],
    ["GET", "/v1/machines"],
    ["GET", "/v1/grants"],
    ["GET", "/v1/certificates"],
    ["GET", "/v1/certificates/old.test"],
    ["GET", "/v1/hostnames/own.test"],
  ] as const;
  const statuses = () =>
    Promise.all(requests.map(async ([method, path]) => (await edge.api(method, path)).status));
  expect(await statuses()).toEqual([503, 503, 503, 503, 503, 503, 503, 200]);
  expect((await get(edge.metricsPort, "/readyz")).status).toBe(503);
  expect(await patina("status")).toMatch(
    /INCOMPLETE .* bootstrap peers: 127\.[\d.]+:\d+\n.* run: patina sync accept-loss/,
  );
  const query = () => edge.api("POST", "/v1/queries", "SELECT hostname FROM hostnames");
  expect(await query()).toMatchObject({ status: 200, headers: { "patina-incomplete": "true" } });
  expect(await callPatina(["query", "SELECT 1", "--config", edge.configFile])).toMatchObject({
    stdout: "1\n",
    stderr: expect.stringContaining("rows may be missing"),
  });
  const backup = await callPatina(["backup", `${edge.configFile}.db`, "--config", edge.configFile]);
  expect(backup.stderr).toContain("may lack the cluster's data");

  await patina("sync", "accept-loss", "--yes");
  await edge.ready();
  await edge.routes("own.test", "own");
  expect(await statuses()).toEqual([404, 404, 404, 200, 200, 200, 404, 200]);
  expect((await query()).headers).not.toHaveProperty("patina-incomplete");
}, 180_000);
