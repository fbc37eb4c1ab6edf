/**
 * Runs Corrosion's CLI against a Corrosion node and a Patina replica, and expects the same exit
 * codes and output. Requires a Corrosion binary in `PATINA_CORROSION_BIN`. Without one,
 * `corrosion-client.e2e.test.ts` still replays the messages that the CLI sends.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { send, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import {
  callCorrosion,
  CorrosionNode,
  insert,
  hasCorrosion,
  startCorrosion,
  transact,
} from "./corrosion-fixture.ts";

const NOBODY = "00000000-0000-4000-8000-000000000000";

describe.skipIf(!hasCorrosion)("Corrosion's CLI (needs PATINA_CORROSION_BIN)", () => {
  let cluster: Cluster;
  let hosts: { readonly theirs: TestHost; readonly ours: TestHost };
  let node: CorrosionNode;

  beforeAll(async () => {
    cluster = await Cluster.create([
      { name: "theirs", kind: "worker" },
      // Corrosion's CLI sends no token, and reads the same config file, which therefore cannot have this key.
      { name: "ours", kind: "worker", env: { PATINA__API__AUTHZ__REQUIRED: "false" } },
    ]);
    hosts = { theirs: cluster.host("theirs"), ours: cluster.host("ours") };
    // The two hosts are not clustered with each other.
    const configOf = (host: TestHost): string =>
      host.corrosionConfig({ gossip: { addr: host.gossip, plaintext: true } });
    node = new CorrosionNode(hosts.theirs, configOf(hosts.theirs));
    writeFileSync(hosts.theirs.configFile, configOf(hosts.theirs));
    writeFileSync(hosts.ours.configFile, configOf(hosts.ours));
    node.start();
    await cluster.start("ours");
    await until("the Corrosion node responds", async () => {
      const body = JSON.stringify("SELECT id FROM t");
      const sent = { method: "POST", body };
      return (await send(hosts.theirs.ports.api, "/v1/queries", sent)).status === 200;
    });
  });

  afterAll(async () => {
    await node.end();
    await cluster.close();
  });

  // The order matters: rows are written first, then queried.
  test.each([
    [["exec", "INSERT INTO t (id, v) VALUES (1, 'one')"]],
    [["exec", "--timer", "--param", "two", "INSERT INTO t (id, v) VALUES (2, ?)"]],
    [["exec", "--timeout", "60", "UPDATE t SET v = 'three' WHERE id = 2"]],
    [["exec", "INSERT INTO nothing VALUES (1)"]],
    [["query", "SELECT id, v, 2.5, NULL, x'01ff' FROM t ORDER BY id"]],
    [["query", "--columns", "--timer", "--param", "three", "SELECT id FROM t WHERE v = ?"]],
    [["query", "SELECT nothing"]],
    [["reload"]],
    [["reload-dicts"]],
    [["cluster", "members"]],
    [["cluster", "membership-states"]],
    [["cluster", "rejoin"]],
    [["cluster", "set-id", "0"]],
    [["sync", "generate"]],
    [["sync", "reconcile-gaps"]],
    [["sync", "check-bookie-consistency"]],
    [["actor", "version", NOBODY, "1"]],
    // This command makes a Corrosion node register the actor, so it must follow `actor version`.
    [["sync", "process-buffered-changes", NOBODY, "1"]],
    [["subs", "list"]],
    [["subs", "info", "--hash", "none"]],
    [["log", "set", "info"]],
    [["log", "reset"]],
    [["plumtree", "stats"]],
    [["db", "lock", "true"]],
  ])("%j has the same exit code and output on both", async (command) => {
    const theirs = await callCorrosion(["-c", hosts.theirs.configFile, ...command]);
    const ours = await callCorrosion(["-c", hosts.ours.configFile, ...command]);
    const failure = ours.code === theirs.code ? "" : ours.stdout + ours.stderr;
    expect([ours.code, failure]).toEqual([theirs.code, ""]);
    expect(answersOf(ours.stdout)).toEqual(answersOf(theirs.stdout).map(formOf));
  });

  test("actor version prints the same output on both for a local version", async () => {
    const answers: unknown[] = [];
    for (const { configFile } of [hosts.theirs, hosts.ours]) {
      const state = await callCorrosion(["-c", configFile, "sync", "generate"]);
      const [{ actor_id: actor }] = answersOf(state.stdout) as [{ actor_id: string }];
      const printed = await callCorrosion(["-c", configFile, "actor", "version", actor, "1"]);
      answers.push(answersOf(printed.stdout));
    }
    expect(answers[1]).toEqual(answers[0]);
  });

  test("a template renders the same on both", async () => {
    const rendered: string[] = [];
    for (const { configFile, folder } of [hosts.theirs, hosts.ours]) {
      const [source, target] = [join(folder, "t.rhai"), join(folder, "t.json")];
      writeFileSync(source, '<%= sql("SELECT id, v FROM t ORDER BY id").to_json() %>');
      const template = ["template", "--once", `${source}:${target}`];
      const { code, stdout } = await callCorrosion(["-c", configFile, ...template]);
      // The CLI only logs a failure to render.
      expect([code, stdout]).toEqual([0, expect.not.stringContaining("could not render")]);
      rendered.push(readFileSync(target, "utf8"));
    }
    expect(rendered[0]).toContain("three");
    expect(rendered[1]).toBe(rendered[0]);
  });

  test("a template keeps updating after the replica has restarted gracefully", async () => {
    const { ours } = hosts;
    const [source, target] = [join(ours.folder, "live.rhai"), join(ours.folder, "live.json")];
    writeFileSync(source, '<%= sql("SELECT v FROM t").to_json() %>');
    startCorrosion(["-c", ours.configFile, "template", `${source}:${target}`]);
    const shows = (text: string): Promise<void> =>
      until(`the template shows ${text}`, () => readFileSync(target, "utf8").includes(text));
    await shows("three");
    ours.signal("SIGTERM");
    expect(await ours.ending()).toMatchObject({ code: 0 });
    await cluster.start("ours");
    await transact(ours, [insert(3, "after the restart")]);
    await shows("after the restart");
  });
});

/**
 * Parses command output into JSON values, or otherwise into lines. Log lines and timings are
 * removed.
 */
function answersOf(stdout: string): unknown[] {
  const plain = stdout.replaceAll(/\u001b\[[0-9;]*m/g, "");
  const lines = plain.split("\n").filter((line) => !/^\s*(?:INFO|WARN|ERROR|DEBUG) /.test(line));
  const text = lines.join("\n").trim();
  if (!/^(?:[{[]|null$)/.test(text)) {
    return lines.map((line) => line.replace(/^(time: |Run Time: real )\S+$/, "$1"));
  }
  // The output is a sequence of multi-line JSON values.
  return text
    .replaceAll(/^([}\]])\n(?=[{[])/gm, "$1\u0000")
    .split("\u0000")
    .map((value) => JSON.parse(value) as unknown);
}

/** Builds a matcher that compares objects by field names and types, and other values exactly. */
function formOf(answer: unknown): unknown {
  if (typeof answer !== "object" || answer === null) return answer;
  if (Array.isArray(answer)) return answer.map(formOf);
  const fields = Object.entries(answer).map(([name, value]: [string, unknown]) => {
    // Whether these fields are null depends on the replica's history.
    const isOpen = value === null || name === "last_cleared_ts";
    return [name, isOpen ? expect.toSatisfy(() => true) : expect.any(Object(value).constructor)];
  });
  return expect.objectContaining(Object.fromEntries(fields));
}
