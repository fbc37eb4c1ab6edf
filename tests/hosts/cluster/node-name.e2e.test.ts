/** Checks with real processes that a host keeps its node name, and reports another host that has it. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { loadConfig } from "#cli/config/config-file.ts";
import { defaultNodeName } from "#cli/config/node-name.ts";
import { readEffectiveConfig } from "#proxy/process/effective-config.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const root = fs.mkdtempSync(join(tmpdir(), "patina-name-"));
const running: PatinaProcess[] = [];
afterAll(async () => {
  await Promise.all(running.map((one) => one.end()));
  fs.rmSync(root, { recursive: true });
});

test("a host without replica.node keeps its former name, whichever record of it remains", async () => {
  const inData = (name: string): string => join(root, "a", "data", name);
  const restartedName = async (): Promise<string> => {
    await (await start("a")).process.end();
    return readEffectiveConfig(inData("state/effective-config.json")).config.replica.node;
  };
  const first = await start("a", "replica.node=former");
  await until("the host is ready", () => first.process.output.stderr.includes("edge-ready"));
  await succeed("a", "backup", join(root, "backup.db"));
  await first.process.end();
  // A host of version 0.2 has only its effective config.
  fs.rmSync(inData("patina.node-name"));
  expect(await restartedName()).toBe("former");
  // If its state directory was temporary, it has only its row in `nodes`.
  for (const name of ["patina.node-name", "state"]) fs.rmSync(inData(name), { recursive: true });
  expect(await restartedName()).toBe("former");
  for (const name of fs.readdirSync(inData(""))) {
    if (name !== "patina.node-name") fs.rmSync(inData(name), { recursive: true });
  }
  expect(await restartedName()).toBe("former");

  await succeed("b", "restore", "--yes", join(root, "backup.db"));
  await (await start("b")).process.end();
  const saved = fs.readFileSync(join(root, "b/data/patina.node-name"), "utf8");
  expect(saved).toBe(`${defaultNodeName()}\n`);
});

test("a damaged node name file is an error, unless replica.node is set", () => {
  const file = configOf("damaged");
  fs.writeFileSync(join(root, "damaged/data/patina.node-name"), "not a name");
  expect(() => loadConfig({ file })).toThrow(/patina\.node-name: does not contain a node name/);
  const { config } = loadConfig({ file, environment: { PATINA__REPLICA__NODE: "set" } });
  expect(config.replica.node).toBe("set");
});

test.each([true, false])(
  "two live hosts with one saved name both report it when publish_node is %s",
  async (publishes) => {
    const hosts: PatinaProcess[] = [];
    const bootstrap: string[] = [];
    for (const ip of ["127.0.0.1", "127.0.0.2"]) {
      const name = `${ip}-${publishes}`;
      configOf(name);
      fs.writeFileSync(join(root, name, "data/patina.node-name"), "twin\n");
      const gossip = [`gossip.addr=${ip}:0`, `gossip.bootstrap=${JSON.stringify(bootstrap)}`];
      const host = await start(name, `replica.publish_node=${publishes}`, ...gossip);
      hosts.push(host.process);
      bootstrap.push(host.gossip);
    }
    await until("both have logged the conflict", () =>
      hosts.every(({ output }) => output.stderr.includes("two hosts use the node name twin")),
    );
    expect(await succeed(`127.0.0.1-${publishes}`, "status")).toMatch(/^CONFLICT 127\.0\.0\.2:/m);
    await Promise.all(hosts.map((one) => one.end()));
  },
);

function configOf(host: string): string {
  fs.mkdirSync(join(root, host, "data"), { recursive: true });
  const file = join(root, host, "patina.toml");
  fs.writeFileSync(file, CONFIG);
  return file;
}

async function start(host: string, ...settings: string[]) {
  const flags = settings.map((setting) => `--set=${setting}`);
  const process = startPatina(["agent", "--config", configOf(host), ...flags], {
    env: TOLERANT_CONFIG,
  });
  running.push(process);
  const gossip = (): string => /"gossip":"([^"]+)"/.exec(process.output.stderr)?.[1] ?? "";
  await until(`${host} has started`, () => gossip() !== "");
  return { process, gossip: gossip() };
}

async function succeed(host: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await startPatina([...args, "--config", configOf(host)]).ending;
  expect(code, stderr).toBe(0);
  return stdout;
}

const CONFIG = `
db.path = "data/patina.db"
api.addr = "127.0.0.1:0"
gossip = { addr = "127.0.0.1:0", plaintext = true, preset = "lan" }
`;
