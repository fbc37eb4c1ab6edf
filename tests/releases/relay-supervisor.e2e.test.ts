/** Moves a worker host's relay between a thread, as in version 0.5, and a process. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { runPatina } from "../support/process-fixture.ts";
import { RelayHosts, WAIT_MS } from "../support/relay-hosts-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

test(
  "a worker host loses no request while it changes between 0.5 and this version, under either supervisor",
  { timeout: 300_000 },
  async ({ skip }) => {
    const earlier = await earlierTree(RELEASES["0.5"]);
    if (!earlier.ok) return skip(earlier.error);
    const hosts = await RelayHosts.create("worker");
    onTestFinished(async () => {
      await hosts.close();
      rmSync(earlier.value, { recursive: true, force: true });
    });
    const old = {
      code: earlier.value,
      env: { NODE_COMPILE_CACHE: join(earlier.value, "compile-cache") },
    };
    const upgradeTo = async (build: typeof old | { code: string }, relayProcesses: number) => {
      const download = await hosts.open("worker", "/download");
      const outcome = await runPatina(["upgrade", "--config", hosts.configFile("worker")], build);
      expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
      expect(await download.finish()).toBe("start end");
      const counts = () =>
        [hosts.pidsOf("worker", "edge-main"), hosts.pidsOf("worker", "relay-main")].map(
          ({ length }) => length,
        );
      await until(
        "the old processes have exited",
        () => counts().join() === `1,${relayProcesses}`,
        WAIT_MS,
      );
    };

    hosts.platform.removeNewKeys("worker");
    await hosts.start("worker", old);
    await hosts.serve("worker");
    let stopTraffic = hosts.startTraffic("worker");
    await upgradeTo({ code: ROOT }, 0);
    expect(await stopTraffic()).toEqual(["ok"]);
    await hosts.supervisor("worker").end();

    await hosts.start("worker");
    await hosts.serve("worker");
    stopTraffic = hosts.startTraffic("worker");
    await upgradeTo(old, 0);
    await upgradeTo({ code: ROOT }, 1);
    expect(await stopTraffic()).toEqual(["ok"]);
  },
);
