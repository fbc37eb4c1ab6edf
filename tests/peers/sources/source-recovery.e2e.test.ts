/** Checks with real processes how a file source behaves on a cloned, rolled-back or renamed host. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { generatedToken } from "../../support/host-files.ts";
import { startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const root = fs.mkdtempSync(join(tmpdir(), "patina-recovery-"));
const running: PatinaProcess[] = [];
afterAll(async () => {
  await Promise.all(running.map((one) => one.end()));
  fs.rmSync(root, { recursive: true });
});

test("a clone leaves the original's objects alone, and gets its own name at its next start", async () => {
  declare("original", { kept: 1001, shared: 1001 });
  const first = await start("original", "replica.node=w1");
  await first.has("shared", ":1001");
  await first.process.end();
  copyHost("original", "clone");
  const original = await start("original", `gossip.addr=${first.gossip}`);

  declare("clone", { own: 1002, shared: 1002 });
  const bootstrap = `gossip.bootstrap=["${original.gossip}"]`;
  const clone = await start("clone", bootstrap);
  await clone.logged("node-name-copied");
  await clone.process.end();
  const renamed = await start("clone", bootstrap);
  const node = fs.readFileSync(join(root, "clone/data/patina.node-name"), "utf8").trim();
  expect(node).not.toBe("w1");
  await renamed.logged(`replica.node has changed from w1 to ${node}`);
  await original.has("own", `"${node}"`);
  for (const id of ["kept", "shared"]) expect(await original.read(id)).toContain(":1001");
});

test("after a rollback, the declared objects replace their later changes and deletions", async () => {
  declare("peer", {});
  const peer = await start("peer", "replica.node=peer");
  const settings = ["replica.node=w2", `gossip.bootstrap=["${peer.gossip}"]`];
  declare("worker", { changed: 1001, deleted: 1001 });
  const first = await start("worker", ...settings);
  for (const id of ["changed", "deleted"]) await peer.has(id, ":1001");
  await first.process.end();
  copyHost("worker", "snapshot");

  declare("worker", { changed: 1002 });
  const later = await start("worker", ...settings);
  await peer.has("changed", ":1002");
  await until("the machine is deleted", async () => (await peer.read("deleted")) === "");
  await later.process.end();

  await start("snapshot", ...settings);
  for (const id of ["changed", "deleted"]) await peer.has(id, ":1001");
});

/** Writes a host's config, and a file that declares machines with these ports. */
function declare(host: string, ports: Readonly<Record<string, number>>): void {
  const machines = Object.entries(ports).map(([id, port]) => {
    const services = [{ name: "web", address: `127.0.0.1:${port}` }];
    return { id, app: id, state: "started", services };
  });
  fs.mkdirSync(join(root, host, "apps"), { recursive: true });
  fs.writeFileSync(join(root, host, "patina.toml"), CONFIG);
  fs.writeFileSync(join(root, host, "apps/machines.json"), JSON.stringify({ machines }));
}

function copyHost(from: string, to: string): void {
  const filter = (path: string): boolean => !fs.lstatSync(path).isSocket();
  fs.cpSync(join(root, from), join(root, to), { recursive: true, filter });
}

async function start(host: string, ...settings: string[]) {
  const flags = settings.map((setting) => `--set=${setting}`);
  const process = startPatina(["agent", "--config", join(root, host, "patina.toml"), ...flags], {
    env: TOLERANT_CONFIG,
  });
  running.push(process);
  const logged = (text: string) =>
    until(`${host} logs ${text}`, () => process.output.stderr.includes(text));
  for (const event of ["replica-started", "edge-ready"]) await logged(event);
  const [, gossip, api] = /"gossip":"([^"]+)","api":"([^"]+)"/.exec(process.output.stderr) ?? [];
  const token = generatedToken(join(root, host, "data/patina.db"));
  const headers = { authorization: `Bearer ${token}` };
  const read = async (id: string): Promise<string> => {
    const response = await fetch(`http://${api}/v1/machines/${id}`, { headers });
    const body = await response.text();
    return response.status === 404 ? "" : body;
  };
  const has = (id: string, text: string) =>
    until(`${id} has ${text} on ${host}`, async () => (await read(id)).includes(text));
  return { process, gossip, logged, read, has };
}

const CONFIG = `
db.path = "data/patina.db"
api.addr = "127.0.0.1:0"
gossip = { addr = "127.0.0.1:0", plaintext = true, preset = "lan" }
replica.publish_node = true
sources.files.path = "apps"
`;
