/** Tests `patina reload` and the JSON listings against a running edge. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";
import { get } from "../../support/request-fixture.ts";

let cluster: Cluster;
let edge: TestHost;

beforeAll(async () => {
  cluster = await Cluster.create([{ name: "edge", kind: "edge" }]);
  edge = cluster.host("edge");
  await cluster.start("edge");
});

afterAll(() => cluster.close());

test("listings print a single JSON document with --json", async () => {
  const json = async (...args: string[]): Promise<string> => (await run(...args, "--json")).stdout;
  expect(JSON.parse(await json("stalls"))).toEqual([]);
  expect(JSON.parse(await json("cluster", "members"))).toEqual([]);
  expect(JSON.parse(await json("subs", "list"))).toEqual([]);
  const rows = await json("query", "SELECT 9007199254740993 AS n UNION ALL SELECT 'a|b'");
  expect(rows).toBe('{"columns":["n"],"rows":[\n[9007199254740993],\n["a|b"]\n]}\n');
});

test("reload applies what it can, lists the rest, and rejects an invalid file", async () => {
  const statusOfLongPath = async (): Promise<number> =>
    (await get(edge.httpPort, `/${"x".repeat(2_000)}`)).status;
  const writeConfig = (keys: Record<string, unknown>): void => {
    const config = edge.config([]);
    const proxy = { ...(config["proxy"] as object), ...keys };
    writeFileSync(edge.configFile, stringify({ ...config, proxy }));
  };
  expect(await run("reload")).toMatchObject({ code: 0, stdout: "" });

  writeConfig({ target_bytes_max: "1KiB", target_byte_max: 1 });
  expect((await run("reload")).stderr).toContain('did you mean "target_bytes_max"?');
  expect(await statusOfLongPath()).not.toBe(414);

  writeConfig({ target_bytes_max: "1KiB", threads: 2 });
  const pending = "not applied until Patina is restarted:\n  proxy.threads  1 -> 2\n";
  expect(await run("reload")).toMatchObject({
    code: 0,
    stdout: `applied:\n  proxy.target_bytes_max  8192 -> 1024\n${pending}`,
  });
  await expect.poll(statusOfLongPath, { timeout: 20_000 }).toBe(414);
  expect(await run("reload")).toMatchObject({ code: 0, stdout: pending });
  expect(await run("reload", "--strict")).toMatchObject({ code: 10, stdout: pending });
  expect(edge.log.filter(({ event }) => event === "upgrade-begins")).toHaveLength(1);
});

test("reload changes nothing if the global replica cannot start with the new config", async () => {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const files = await certificates.write("global", ["edge.test"]);
  const tls = { ...files, ca_file: files.cert_file, client: files };
  const path = join(certificates.folder, "global.db");
  writeFileSync(path, "not a database".repeat(1_000));
  const global = {
    db: { path },
    gossip: { addr: "127.0.0.1:0", tls },
    gateway: { addr: "127.0.0.1:0" },
  };
  writeFileSync(edge.configFile, stringify({ ...edge.config([]), global }));
  const from = edge.log.length;
  const { code, stderr } = await run("reload");
  expect(code).not.toBe(0);
  expect(stderr).toMatch(/not reloaded[^]*global\.db cannot be opened/);
  expect(edge.log.slice(from).map(({ event }) => event)).not.toContain("upgrade-begins");
});

test("reload fails if a changed address keeps a new API token from being applied", async () => {
  const config = edge.config([]);
  const proxy = { ...(config["proxy"] as object), target_bytes_max: "1KiB" };
  const api = { addr: "127.0.0.1:1", authz: { "bearer-token": "a-new-token" } };
  writeFileSync(edge.configFile, stringify({ ...config, proxy, api }));
  const { code, stderr } = await run("reload");
  expect(code).toBe(10);
  expect(stderr).toContain("api.authz.bearer-token still decide who has access");
});

function run(...args: string[]): Promise<CommandOutcome> {
  return callPatina(["--config", edge.configFile, ...args]);
}
