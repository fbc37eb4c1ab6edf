/** Tests the Docker source against a real engine and Docker Compose, in a sandbox. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { DockerHost, runCommand, WHOAMI } from "./docker-host-fixture.ts";
import { matchesOutput, parseSteps } from "../../repository/example-blocks.ts";
import { needs } from "../../support/peer-tests.ts";
import { LIMIT_MS, until } from "../../support/request-fixture.ts";
import type { Running } from "../../support/sandbox-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";

const PEERS = needs("docker", "docker-compose", "curl", "network-tools");
const APPS = ["a", "b", "c", "d"];

describe("with Patina on the engine's host", PEERS, () => {
  let host: DockerHost;
  let edge: Running;

  beforeAll(async () => {
    host = await DockerHost.open();
    edge = await host.startPatina();
  });
  afterEach(async ({ task }) => {
    if (task.result?.state === "fail") process.stderr.write(edge.output());
    await host.run("docker ps -aq | xargs -r docker rm -f");
  });
  afterAll(() => host[Symbol.asyncDispose]());

  test("a container gets requests only while it runs and is not paused", async () => {
    await host.run(runCommand("a", "-p 80"));
    for (const [down, up] of [
      ["pause", "unpause"],
      ["stop", "start"],
      ["kill", "start"],
    ]) {
      await host.serves("a.test", "a");
      await host.run(`docker ${down} app-a`);
      await host.serves("a.test", "503");
      await host.run(`docker ${up} app-a`);
    }
    await host.serves("a.test", "a");
    await host.run("docker rm -f app-a");
    await host.serves("a.test", "404");
  });

  test("a container of docker compose run gets none of its service's requests", async () => {
    const labels = { "patina.app": "shop", "patina.hostnames": "shop.test" };
    const web = { image: WHOAMI, labels, environment: { WHOAMI_NAME: "service" } };
    await host.write("compose.yaml", JSON.stringify({ name: "shop", services: { web } }));
    await host.run("docker compose run -d -e WHOAMI_NAME=one-off web; docker compose up -d");
    await edge.waitForOutput("docker compose run");
    await host.serves("shop.test", "service");
    for (let sent = 0; sent < 20; sent += 1) expect(await host.ask("shop.test")).toBe("service");
  });

  test.each([
    ["TERM", "published ports", "-p 80"],
    ["KILL", "IP addresses", ""],
  ] as const)(
    "after the daemon gets SIG%s, no app's requests reach the next owner of its %s",
    async (signal, _name, flags) => {
      // The first address is free after the restart, so at least one app takes another's.
      await host.run(`docker run -d ${flags} ${WHOAMI}`);
      for (const app of APPS) await host.run(runCommand(app, `--restart always ${flags}`));
      for (const app of APPS) await host.serves(`${app}.test`, app);
      const urls = APPS.map((app) => `http://${app}.test/`).join(" ");
      const client = host.start(`rm -f done; until [ -e done ]; do
        curl -s -m 0.5 -w '\\n' --connect-to ::127.0.0.1:8080 ${urls} || true; sleep 0.02; done`);
      for (const app of APPS) await client.waitForOutput(`Name: ${app}`);
      const pids = await host.run("docker inspect -f {{.State.Pid}} $(docker ps -q) | xargs");
      const logged = edge.output().length;
      await host.stopDaemon(signal);
      if (signal === "KILL") {
        // Containers outlive the crash. The test stops them instead of the next daemon, to avoid a race.
        await until("the outage is logged", () =>
          edge.output().includes("cannot read Docker", logged),
        );
        for (const app of APPS) await host.serves(`${app}.test`, app);
        await host.run(`kill ${pids}`);
      }
      for (const app of APPS) await host.serves(`${app}.test`, "503");
      await host.startDaemon();
      for (const app of APPS) await host.serves(`${app}.test`, app);
      await host.run("touch done");
      await client.code;
      const responses = client.output().matchAll(/^Name: (\w*)\n.*\r\nhost: (\w+)/gim);
      const pairs = new Set(responses.map(([, name, wanted]) => `${wanted} reached ${name}`));
      expect([...pairs].toSorted()).toEqual(APPS.map((app) => `${app} reached ${app}`));
    },
  );

  test("an edge that starts does not use an address that has changed hands meanwhile", async () => {
    await host.run(runCommand("a", ""));
    await host.serves("a.test", "a");
    await host.run("kill $(cat state/supervisor.pid)");
    await edge.code;
    await host.run(`docker stop app-a; ${runCommand("b", "")}`);
    const client = host.start(
      "until curl -si -H 'Host: a.test' 127.0.0.1:8080; do sleep 0.02; done",
    );
    edge = await host.startPatina();
    await client.code;
    expect(client.output()).toMatch(/^HTTP\/1.1 503/);
    await host.serves("b.test", "b");
  });

  test("with live restore, a container serves while the daemon is stopped", async () => {
    await host.stopDaemon("TERM");
    await host.startDaemon("--live-restore");
    await host.run(runCommand("a", ""));
    await host.serves("a.test", "a");
    const logged = edge.output().length;
    await host.stopDaemon("TERM");
    await until("the outage is logged", () => edge.output().includes("cannot read Docker", logged));
    for (let sent = 0; sent < 20; sent += 1) expect(await host.ask("a.test")).toBe("a");
    await host.startDaemon("--live-restore");
    expect(await host.ask("a.test")).toBe("a");
  });
});

test(
  "the Compose examples in the manual work, with Patina in a container",
  { ...PEERS, timeout: 3 * LIMIT_MS },
  async () => {
    await using host = await DockerHost.open();
    const volumes = await host.buildPatinaImage();
    await host.write(
      "compose.override.yaml",
      JSON.stringify({ services: { patina: { volumes } } }),
    );
    const page = readFileSync(join(ROOT, "docs/guides/from-traefik-and-caddy.md"), "utf8");
    for (const step of parseSteps(page)) {
      if ("path" in step) await host.write(step.path, step.text);
      else if (step.output === null) await host.run(step.text);
      else {
        const { text, output, line } = step;
        const prints = async () =>
          matchesOutput(await host.run(`{\n${text}} 2>/dev/null || true`), output);
        await until(`the output of line ${line}`, prints).catch(async (cause: unknown) => {
          throw new Error(await host.run("docker compose logs"), { cause });
        });
      }
    }
    // A published port is not on the loopback address of Patina's container.
    await host.run(runCommand("a", "-p 80"));
    const hasProblem = async () =>
      (await host.run("docker compose logs patina")).includes("shares no network with Patina");
    await until("the container's problem is logged", hasProblem);
    await host.run("docker network connect bridge $(docker compose ps -q patina)");
    await host.serves("a.test", "a");
  },
);
