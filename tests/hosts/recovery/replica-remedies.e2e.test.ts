/** Follows the remedies for a host's data, name and routing table, with real processes. */
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { Cluster, type HostOptions } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { awaitProblem, editConfig, followRemedy, POLL } from "../../support/remedy-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const SLOW = { timeout: 400_000 };

test.each([
  ["edge", "run", /^WAITING .*patina sync accept-loss --yes/m],
  ["worker", "agent", /^INCOMPLETE .*\n.*patina sync accept-loss/m],
])(
  "a new %s tells systemd that it waits for data, until patina sync accept-loss has run",
  async (role, command, problem) => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    await platform.addOnFreePorts("new", `--role=${role}`);
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-notify-"));
    const notices = join(directory.path, "notices");
    writeFileSync(notices, "");
    const script = `#!/bin/sh\necho "$*" >> ${notices}\n`;
    writeFileSync(join(directory.path, "systemd-notify"), script, { mode: 0o755 });
    const PATH = `${directory.path}:${process.env["PATH"]}`;
    const env = { ...TOLERANT_CONFIG, PATH, NOTIFY_SOCKET: join(directory.path, "socket") };
    const config = platform.path("new", "../patina.toml");
    const host = startPatina([command, "--config", config], { env });
    await using stack = new AsyncDisposableStack();
    stack.defer(() => host.end());
    const status = () =>
      readFileSync(notices, "utf8")
        .match(/STATUS=.*/g)
        ?.at(-1) ?? "";

    await expect.poll(status, POLL).toMatch(/not ready: waiting for the cluster's data/);
    await followRemedy(config, problem, () =>
      platform.succeed("new", "sync", "accept-loss", "--yes"),
    );
    await expect.poll(status, POLL).toMatch(/^STATUS=process \d+ is serving$/);
  },
);

test.runIf(IS_FULL)("a restart with another replica.node ends a conflict of names", async () => {
  const config = { replica: { node: "one" } };
  const cluster = await start(
    { name: "one", kind: "worker" },
    { name: "two", kind: "worker", ip: "127.0.0.2", bootstrap: ["one"], config },
  );
  const two = cluster.host("two");
  // The other host reports the conflict for three more minutes, which `name-conflict.test.ts` covers.
  await followRemedy(two.configFile, /^CONFLICT .*\n.*`replica.node`.*restart/m, async () => {
    editConfig(two.configFile, { "replica.node": "two" });
    await two.end();
    await cluster.start("two");
    await awaitProblem(two.configFile, /here .* two \(test\)\n.* alive /);
  });
});

test.runIf(IS_FULL)(
  "patina collect enable starts a collection that a dead bootstrap address blocks",
  SLOW,
  async () => {
    const config = { replica: { tombstone_retention_secs: 8 } };
    const cluster = await Cluster.create([
      { name: "dead", kind: "worker" },
      { name: "one", kind: "worker", bootstrap: ["dead"], config },
    ]);
    onTestFinished(() => cluster.close());
    await cluster.start("one");
    const { configFile } = cluster.host("one");
    await callPatina(["sync", "accept-loss", "--yes", "--config", configFile]);
    await followRemedy(configFile, /^BLOCKED .*patina collect enable/m, () =>
      callPatina(["collect", "enable", "--yes", "--config", configFile]),
    );
    await awaitProblem(configFile, /collected automatically/);
  },
);

test.runIf(IS_FULL)("a restart with a larger limit ends a full routing table", SLOW, async () => {
  const config = { proxy: { table_bytes_max: 2 ** 24 } };
  const cluster = await start({ name: "edge", kind: "edge", config });
  const edge = cluster.host("edge");
  for (let first = 0; first < 60_000; first += 5_000) {
    const insert = `WITH RECURSIVE n(i) AS (SELECT ${first} UNION ALL SELECT i + 1 FROM n LIMIT 5000)
      INSERT INTO hostnames (hostname, app_id) SELECT i || '${`.${"x".repeat(58)}`.repeat(4)}', 'a' FROM n`;
    expect((await edge.api("POST", "/v1/transactions", [insert])).status).toBe(200);
  }
  await followRemedy(edge.configFile, /^FULL .*\n.*table_bytes_max.*restart/m, async () => {
    editConfig(edge.configFile, { "proxy.table_bytes_max": 2 ** 27 });
    await edge.end();
    await cluster.start("edge");
    await edge.publish("late.test", await cluster.startMachine("late"));
    await edge.routes("late.test", "late");
  });
});

async function start(...hosts: HostOptions[]): Promise<Cluster> {
  const cluster = await Cluster.create(hosts);
  onTestFinished(() => cluster.close());
  for (const { name } of hosts) await cluster.start(name);
  return cluster;
}
