/** Sets up and starts hosts whose addresses are translated, late or changed, on the sandbox's loopback. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { beforeAll, expect, test } from "vitest";
import { wildcardHost } from "#base/net/own-address.ts";
import { defaultIp } from "#cli/enrollment/host-address.ts";
import {
  type ClientFiles,
  connectToMember,
} from "#proxy/control/hosts/uplink/member-connection.ts";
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

test(
  "init, join and an uplink use the stable IPv6 address instead of the temporary one",
  CI,
  async () => {
    const ip = (command: string): string =>
      execFileSync("ip", command.split(" "), { encoding: "utf8" });
    await using platform = new Platform();
    using stack = new DisposableStack();
    ip("link add name privacy up type veth peer name privacy-peer");
    stack.defer(() => ip("link delete privacy"));
    writeFileSync("/proc/sys/net/ipv6/conf/privacy/accept_dad", "0");
    writeFileSync("/proc/sys/net/ipv6/conf/privacy/use_tempaddr", "2");
    ip("link set privacy-peer up");
    ip("address add 2001:db8::1/64 dev privacy nodad mngtmpaddr");
    // Linux uses the destination as the source if it is local, unless the route is for a whole network.
    ip("-6 route add local 2001:db8:1::/64 dev privacy");
    await until("the temporary address is usable", () => {
      const source = /src (\S+)/.exec(ip("route get 2001:db8:1::1"))?.[1];
      return source !== undefined && ip("address show dev privacy temporary").includes(source);
    });
    expect(defaultIp("::")).toBe("2001:db8::1");

    const signer = [
      "--set=signer.addr=[::]:8790",
      "--set=signer.external_addr=[2001:db8:1::1]:8790",
    ];
    await platform.succeed("first", "init", "--addr=2001:db8::1", ...signer);
    await platform.startSigner("first");
    expect((await platform.join("w", await platform.token())).stdout).toContain(" at 2001:db8::1,");

    await using member = createServer().listen(8788, "::");
    const files = {
      ca_file: platform.config("w").gossip.tls!.ca_file!,
      cert_file: platform.config("w").gossip.tls!.cert_file,
      key_file: platform.config("w").gossip.tls!.key_file,
    } as ClientFiles;
    const { signal } = new AbortController();
    const accepted = once(member, "connection");
    const client = await connectToMember("[2001:db8:1::1]:8788", "test", { files, signal });
    const [socket] = (await accepted) as [Socket];
    const source = socket.remoteAddress;
    for (const side of [client, socket]) side.destroy();
    expect(source).toBe("2001:db8::1");
  },
);

function changeAddress(action: "add" | "del", ip: string): void {
  execFileSync("ip", ["address", action, `${ip}/32`, "dev", "lo"]);
}
