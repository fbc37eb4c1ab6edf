/** Sets up and starts hosts whose addresses are translated, late or changed, on the sandbox's loopback. */
import { execFileSync } from "node:child_process";
import { beforeAll, expect, test } from "vitest";
import { wildcardHost } from "#base/net/own-address.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { Platform } from "../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../support/process-fixture.ts";
import { awaitProblem, followRemedy } from "../support/remedy-fixture.ts";
import { send, until } from "../support/request-fixture.ts";
import { assertInSandbox } from "./lab/sandbox.ts";

const CI = { tags: ["ci"] };
const PUBLIC_IP = "203.0.113.7";

beforeAll(() => {
  assertInSandbox();
  return () => execFileSync("ip", ["address", "flush", "dev", "lo", "to", "100.64.0.0/24"]);
});

test(
  "init and join accept the public address of a NAT, and reject a missing private one",
  CI,
  async () => {
    await using platform = await Platform.create();
    await platform.succeed("nat", "init", `--addr=${PUBLIC_IP}`);
    expect(platform.config("nat").gossip.external_addr).toBe(`${PUBLIC_IP}:8787`);
    await platform.succeed("nat", "check");
    expect((await platform.run("typo", "init", "--addr=10.99.0.1")).stderr).toContain(
      "--external-addr",
    );
    const token = await platform.token();
    expect((await platform.join("w", token, "--addr=10.99.0.1")).stderr).toContain("omit --addr");
    expect((await platform.join("w", token, `--addr=${PUBLIC_IP}`)).code).toBe(0);
  },
);

test("init suggests a command that adds an external address to a private one", CI, async () => {
  await using platform = new Platform();
  const printed = (await platform.succeed("a", "init")).replace("PUBLIC_IP", PUBLIC_IP);
  await platform.succeed("a", ...(/init --ca \S+ \S+ \S+/.exec(printed)?.[0].split(" ") ?? []));
  expect(platform.config("a")).toMatchObject({
    gossip: { external_addr: `${PUBLIC_IP}:8787` },
    signer: { external_addr: `${PUBLIC_IP}:8790` },
  });
  expect(platform.certificate("a", "tls/server.pem").subjectAltName).toContain(PUBLIC_IP);
});

test(
  "an edge serves without its gossip address, and replicates once the address appears",
  CI,
  async () => {
    await using platform = new Platform();
    await using stack = new AsyncDisposableStack();
    const start = (host: string, command: string) => {
      const config = platform.path(host, "../patina.toml");
      const running = startPatina([command, "--config", config], { env: TOLERANT_CONFIG });
      stack.defer(() => running.end());
      return (text: string) =>
        until(`${host} logs ${text}`, () => running.output.stderr.includes(text));
    };
    changeAddress("add", "100.64.0.1");
    await platform.succeed("first", "init", "--addr=100.64.0.1", "--name=first");
    changeAddress("del", "100.64.0.1");
    const edgeLogs = start("first", "run");
    await Promise.all([edgeLogs("patina init --ca"), edgeLogs("edge-ready")]);
    await until("the edge accepts a write", async () => {
      return (
        (await platform.run("first", "exec", "INSERT INTO apps (id) VALUES ('shop')")).code === 0
      );
    });
    for (const ip of ["127.0.0.1", ...(wildcardHost() === "::" ? ["::1"] : [])])
      expect((await send(8080, "/", { ip, headers: { host: "none.test" } })).status).toBe(404);

    for (const ip of ["100.64.0.1", "100.64.0.2"]) changeAddress("add", ip);
    const api = [
      "--set=api.addr=100.64.0.2:8081",
      "--set=api.authz.bearer-token=token-of-the-late-worker",
    ];
    await platform.succeed(
      "w",
      "join",
      await platform.token(),
      "--name=w",
      "--addr=100.64.0.2",
      ...api,
    );
    changeAddress("del", "100.64.0.2");
    await start("w", "agent")("waiting for the address 100.64.0.2 of the api listener");
    changeAddress("add", "100.64.0.2");
    await until("the worker has the edge's row", async () => {
      return (await platform.run("w", "query", "SELECT id FROM apps")).stdout.includes("shop");
    });
  },
);

test("a worker host and a signer that lose their addresses recover with the commands in their status", async () => {
  await using platform = new Platform();
  const running = new Map<string, PatinaProcess>();
  await using stack = new AsyncDisposableStack();
  stack.defer(async () => void (await Promise.all([...running.values()].map((one) => one.end()))));
  const configOf = (host: string): string => platform.path(host, "../patina.toml");
  const start = (host: string): void => {
    running.set(host, startPatina(["agent", "--config", configOf(host)], { env: TOLERANT_CONFIG }));
  };
  for (const last of [11, 12, 13, 14]) changeAddress("add", `100.64.0.${last}`);
  await platform.succeed("first", "init", "--role=worker", "--addr=100.64.0.11", "--name=first");
  start("first");
  const join = ["join", await platform.token(), "--name=w", "--set=api.addr=127.0.0.1:8091"];
  await platform.succeed("w", ...join, "--addr=100.64.0.12");
  start("w");
  const init = ["init", "--ca", platform.path("first", "ca")];
  for (const [host, lost, command, problem] of [
    ["w", 12, [...join, "--addr=100.64.0.14", "--wait=2m"], /lacks its gossip.*patina join again/],
    ["first", 11, [...init, "--addr=100.64.0.13"], /lacks its gossip.*patina init --ca/],
  ] as const) {
    await awaitProblem(configOf(host), /^members .*, 1 alive/m);
    changeAddress("del", `100.64.0.${lost}`);
    await followRemedy(configOf(host), problem, async () => {
      await running.get(host)!.end();
      await platform.succeed(host, ...command);
      start(host);
      await awaitProblem(configOf(host), /^members .*, 1 alive/m);
    });
  }
});

function changeAddress(action: "add" | "del", ip: string): void {
  execFileSync("ip", ["address", action, `${ip}/32`, "dev", "lo"]);
}
