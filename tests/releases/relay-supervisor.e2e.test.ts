/** Upgrades a worker host of 0.5, whose supervisor survives upgrades and cannot start a relay process. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { runPatina } from "../support/process-fixture.ts";
import { RelayHosts, WAIT_MS } from "../support/relay-hosts-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";
import { ROOT } from "../support/source-tree.ts";

// Runs only in the full suite, because it compiles two earlier releases.
test.runIf(IS_FULL)(
  "a worker host of 0.5 must upgrade through 0.6, and then relays in a thread",
  async ({ skip }) => {
    const extract = async (release: keyof typeof RELEASES) => {
      const tree = await earlierTree(RELEASES[release]);
      if (!tree.ok) return skip(tree.error);
      onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
      return { code: tree.value, env: { NODE_COMPILE_CACHE: join(tree.value, "compile-cache") } };
    };
    const [oldest, previous, current] = [
      await extract("0.5"),
      await extract("0.6"),
      { code: ROOT },
    ];
    const hosts = await RelayHosts.create("worker");
    onTestFinished(() => hosts.close());
    const upgrade = (host: string, build: { code: string }) =>
      runPatina(["upgrade", "--config", hosts.configFile(host)], build);

    await hosts.supervisor("first").end();
    await Promise.all([hosts.start("first", previous), hosts.start("worker", oldest)]);
    await hosts.serve("worker");
    const stopTraffic = hosts.startTraffic("worker");
    expect((await upgrade("worker", current)).stderr).toMatch(
      /not upgraded: .*runs 0\.5 or earlier/,
    );

    for (const build of [previous, current]) {
      const download = await hosts.open("worker", "/download");
      const outcome = await upgrade("worker", build);
      expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
      expect(await download.finish()).toBe("start end");
      await until(
        "the old process has exited",
        () => hosts.pidsOf("worker", "edge-main").length === 1,
        WAIT_MS,
      );
    }
    expect(await upgrade("first", current)).toMatchObject({ code: 0 });
    expect(hosts.pidsOf("worker", "relay-main")).toEqual([]);
    expect(await hosts.request("worker")).toBe("ok");
    expect(await stopTraffic()).toEqual(["ok"]);
  },
);
