/**
 * Tests the Dockerfile and compose file in deploy/ with a locally built archive: three PoPs route
 * to a worker host's machines. A debootstrap tree replaces the Debian base image.
 */
import { cpSync, existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { LIMIT_MS, until } from "../support/request-fixture.ts";
import { buildImage, Composition, type Container } from "./container-fixture.ts";
import { buildSnapshot } from "./snapshot-fixture.ts";
import { ensureDebianRoot } from "../support/debian-root.ts";
import { Http3Client } from "../peers/http3/clients.ts";
import { findPeerProblem } from "../support/peer-catalog.ts";
import { canMount } from "../support/process-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";
import { Sandbox } from "../support/sandbox-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

const canTry = canMount() && existsSync("/usr/sbin/debootstrap");

// Runs only in the full suite, because it uses two minutes of CPU.
test.runIf(IS_FULL && canTry && findPeerProblem("quic-go") === null)(
  "the container image runs three PoPs that route to a worker host's machines, serves HTTP/3, and drains when it is stopped",
  { timeout: 6 * LIMIT_MS },
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "patina-context-"));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const { archive } = await buildSnapshot(folder);
    cpSync(archive, join(folder, basename(archive)));
    cpSync(join(ROOT, "deploy"), folder, { recursive: true });
    const sandbox = await Sandbox.open();
    onTestFinished(() => sandbox.close());
    const image = await buildImage(sandbox, { folder, base: await ensureDebianRoot() });
    const services = await Composition.open(sandbox, image, folder);
    await services.up();
    const ask = async (address: string, host = "hello.test"): Promise<string> =>
      (await sandbox.get(`http://${address}:8080/`, { host, network: "pops" })).text;
    for (const address of ["172.30.0.11", "172.30.0.12", "172.30.0.13"]) {
      await until(`${address} routes to a machine`, async () =>
        /^hello-[12]$/m.test(await ask(address)),
      );
    }

    await expectHttp3(sandbox, await services.container("worker"));

    const machine = await startSlowMachine(await services.container("worker"));
    const pop = await services.container("ams");
    expect(await services.isHealthy(pop)).toBe(true);
    const explain = ["patina", "explain", "slow.test", "--config", "patina.toml"];
    const explained = async (text: string): Promise<void> => {
      await until(text, async () => (await pop.exec(explain).catch(String)).includes(text));
    };
    await explained("0 in flight");
    const answer = ask("172.30.0.11", "slow.test");
    await explained("1 in flight");
    expect(await pop.stop()).toBe(0);
    expect(await answer).toBe("slow");
    await machine.ended;
    expect(await ask("172.30.0.12")).toMatch(/^hello-[12]$/m);
    expect(pop.running.output()).not.toMatch(/"level":"error"/);
  },
);

/** Runs a second edge in the worker host's container, and sends it a request with quic-go. */
async function expectHttp3(sandbox: Sandbox, worker: Container): Promise<void> {
  const proxy = "patina proxy --to 127.0.0.1:3001 --host app.test --https";
  await worker.exec(["sh", "-c", `${proxy} >/tmp/proxy.log 2>&1 &`]);
  using client = new Http3Client("quic-go", sandbox.enterNetwork("worker"));
  const fetchText = async (): Promise<string> => {
    const connection = await client.connect({ port: 8443, serverName: "app.test" });
    return String((await connection.fetch()).body);
  };
  await expect.poll(fetchText, { timeout: LIMIT_MS }).toBe("hello-1\n");
}

/**
 * Starts and publishes a machine that takes 8 seconds to respond. `ended` resolves when it exits
 * after its first response.
 */
async function startSlowMachine(worker: Container): Promise<{ readonly ended: Promise<string> }> {
  const server = `
    const server = require("http").createServer((_, answer) => setTimeout(() => {
      answer.end("slow");
      server.close();
    }, 8000)).listen(3003);`;
  const ended = worker.exec(["node", "-e", server]);
  const address = "172.30.0.20:3003";
  const service = { name: "web", address, soft_limit: 1, hard_limit: 2 };
  const documents = {
    hostnames: [{ id: "slow.test", app: "slow", service: "web" }],
    machines: [{ id: "slow-1", app: "slow", region: "fra", state: "started", services: [service] }],
  };
  const publish = `echo '${JSON.stringify(documents)}' | patina publish - --config patina.toml`;
  await worker.exec(["sh", "-c", publish]);
  return { ended };
}
