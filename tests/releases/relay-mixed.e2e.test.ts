/** Runs the relay between this version and the previous release, in both directions. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { runPatina } from "../support/process-fixture.ts";
import { RelayHosts, WAIT_MS } from "../support/relay-hosts-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

test(
  "an edge of either version loses no request or download while a host of the other version is replaced",
  { timeout: 300_000 },
  async ({ skip }) => {
    const earlier = await earlierTree(PREVIOUS_RELEASE);
    if (!earlier.ok) return skip(earlier.error);
    const hosts = await RelayHosts.create("worker");
    onTestFinished(async () => {
      await hosts.close();
      rmSync(earlier.value, { recursive: true, force: true });
    });
    const cache = join(earlier.value, "compile-cache");
    const old = { code: earlier.value, env: { NODE_COMPILE_CACHE: cache } };
    const upgrade = async (host: string, build: { code: string }): Promise<void> => {
      const download = await hosts.open("worker", "/download");
      const outcome = await runPatina(["upgrade", "--config", hosts.configFile(host)], build);
      expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
      expect(await download.finish()).toBe("start end");
    };
    const untilOldProcessesExit = (): Promise<void> =>
      until(
        "the worker's old processes have exited",
        () =>
          hosts.pidsOf("worker", "edge-main").length === 1 &&
          hosts.pidsOf("worker", "relay-main").length === 1,
        WAIT_MS,
      );
    await hosts.supervisor("first").end();
    await Promise.all([hosts.start("first", old), hosts.start("worker")]);
    await hosts.serve("worker");
    const stopTraffic = hosts.startTraffic("worker");

    const webSocket = await hosts.openWebSocket("worker");
    await upgrade("worker", old);
    expect(await webSocket.isEchoed()).toBe(true);
    webSocket.close();
    await untilOldProcessesExit();

    await upgrade("first", { code: ROOT });
    await upgrade("worker", { code: ROOT });
    await untilOldProcessesExit();
    expect(await stopTraffic()).toEqual(["ok"]);
  },
);
