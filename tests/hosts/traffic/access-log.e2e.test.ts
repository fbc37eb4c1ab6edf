import { once } from "node:events";
import { expect, test } from "vitest";
import { get, until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { startStandalone } from "../../support/standalone-fixture.ts";

const ENV = { PATINA__PROXY__ACCESS_LOG: "stdout" };

test.runIf(IS_FULL)(
  "two threads write complete lines to standard output, and flush them at shutdown (test:full only)",
  async () => {
    await using host = await startStandalone(ENV, (_, response) => response.end());
    const agents = Array.from({ length: 100 }, (_, at) => `${at}-`.padEnd(at * 100, "x"));
    await Promise.all(agents.map((agent) => host.ask("/logged", { "user-agent": agent })));
    host.edge.child.kill("SIGTERM");
    const { code, stdout } = await host.edge.ending;
    const lines = stdout.trimEnd().split("\n");
    const logged = lines.flatMap((line) => JSON.parse(line).userAgent ?? []) as string[];
    expect([code, logged.toSorted()]).toEqual([0, agents.toSorted()]);
  },
);

test.runIf(IS_FULL)(
  "an edge whose standard output is blocked keeps serving, counts dropped lines and stops (test:full only)",
  async () => {
    await using host = await startStandalone(ENV, (_, response) => response.end());
    const { child } = host.edge;
    child.stdout!.pause();
    const headers = { "user-agent": "\xff".repeat(15_000) };
    await until("lines are dropped", async () => {
      for (let count = 0; count < 20; count++)
        expect((await host.ask("/", headers)).status).toBe(200);
      return /^patina_log_lines_dropped_total [1-9]/m.test(
        (await get(host.health, "/metrics")).text,
      );
    });
    expect((await host.ask("/")).status).toBe(200);
    child.kill("SIGTERM");
    await once(child, "exit");
    child.stdout!.resume();
    expect((await host.edge.ending).stderr).toContain('"event":"stopped"');
  },
);
