/** Tests a machine's drain on an edge whose standby process has accepted a request during a stall. */
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { get, type IncomingMessage } from "node:http";
import { join } from "node:path";
import { text as readText } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

// Runs only in the full suite, because the standby starts to serve after a stall of 15 s.
test.runIf(IS_FULL)("a drain waits for a request in the standby process", async () => {
  const config = {
    watchdog: { standby_ms: 1, state_folder: "state" },
    proxy: { threads: 1, drain_timeout_ms: 120_000 },
  };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  onTestFinished(() => cluster.close());
  await cluster.start("edge");
  const edge = cluster.host("edge");
  const machine = await cluster.startMachine("leaving");
  await edge.publish("stalled.test", machine);
  await edge.routes("stalled.test", "leaving");
  await edge.put("/v1/hostnames/last.test", { app: "leaving" });
  const table = `${edge.databaseFile}.table`;
  await until("the saved routing table has the last change", () => {
    return existsSync(table) && readFileSync(table).includes("last.test");
  });
  const standby = String((await edge.logged("standby"))["pid"]);

  const response = await openDuringStall(edge);
  await edge.logged("covered");
  await until("the standby is marked", () =>
    existsSync(join(edge.folder, "state/retired", standby)),
  );
  const { text } = await edge.api("POST", "/v1/machines/leaving/drain?timeout=1s");
  expect(text).toContain("cordoned but not drained");

  await send(Number(machine.address.split(":")[1]), "/finish");
  expect(await readText(response)).toBe("begun and ended");
  expect((await edge.api("POST", "/v1/machines/leaving/drain")).status).toBe(200);
});

/** Stops the active process until the standby has begun a slow response. */
async function openDuringStall(edge: TestHost): Promise<IncomingMessage> {
  const pid = edge.edgePid();
  process.kill(pid, "SIGSTOP");
  try {
    await edge.logged("covering");
    const target = { host: edge.ip, port: edge.httpPort, path: "/slow", agent: false };
    const [response] = await once(
      get({ ...target, headers: { host: "stalled.test" } }),
      "response",
    );
    return response as IncomingMessage;
  } finally {
    process.kill(pid, "SIGCONT");
  }
}
