/** Checks the certificates and grants of restricted hosts against real edges. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { connect } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { blockedNamesOf } from "#proxy/removals/removal.ts";
import { probeHandshake } from "#replica/driver/certificates/certificate-probe.ts";
import { transportCertificates } from "#replica/driver/certificates/transport-certificates.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

test("an edge never accepts a restricted host's certificate for gossip or gateways", async () => {
  await using platform = await Platform.createPlain(
    "--cluster-per-region",
    CLUSTER_ID,
    ...(await freePortFlags()),
  );
  await platform.add("r", "--role=restricted", "--name=r");
  await platform.stopSigner("first");
  await using _first = await start(platform, "first");

  const restricted = {
    certificatePem: platform.read("r", "tls/client.pem"),
    keyPem: platform.read("r", "tls/host.key"),
  };
  const { gossip, global } = platform.config("first");
  const [ofRegion, ofGlobal] = [
    transportCertificates(gossip),
    transportCertificates(global!.gossip),
  ];
  for (const [{ addr }, member] of [
    [gossip, ofRegion],
    [global!.gossip, ofGlobal],
  ] as const) {
    const probe = (client: typeof member.client) =>
      probeHandshake(addr, {
        certificates: { ...member, client },
        actorId: crypto.randomUUID(),
        foreignClusterId: 999,
      });
    expect(await probe(member.client)).toBeNull();
    expect(await probe(restricted)).not.toBeNull();
  }
  const isServed = (client: typeof restricted): Promise<boolean> =>
    new Promise((resolve) => {
      const tls = {
        ca: ofGlobal.authoritiesPem!,
        cert: client.certificatePem,
        key: client.keyPem,
      };
      const socket = connect({ ...splitHostPort(global!.gateway.addr), ...tls });
      socket.on("error", () => undefined).on("close", () => resolve(socket.bytesRead > 0));
      socket.resume().write("GET / HTTP/1.1\r\nhost: none.test\r\nconnection: close\r\n\r\n");
    });
  expect([await isServed(ofGlobal.client!), await isServed(restricted)]).toEqual([true, false]);
});

test("grants that an admin changes decide the routing of an edge with the owner rule, and app tokens cannot reach them", async () => {
  const flags = ["--set=routing.owner_writes_only=true", "--set=api.authz.bearer-token=secret"];
  await using platform = await Platform.createPlain(
    CLUSTER_ID,
    ...flags,
    ...(await freePortFlags()),
  );
  await platform.addOnFreePorts("w");
  await platform.stopSigner("first");
  await using _edge = await start(platform, "first");
  await using _worker = await start(platform, "w");
  const server = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, "listening");
  const { proxy, api } = platform.config("first");
  const untilStatus = (status: number) =>
    until(
      `the edge responds with ${status}`,
      async () =>
        (await send(splitHostPort(proxy.http).port, "/", { headers: { host: "a.test" } }))
          .status === status,
    );

  // These are the rows that a member leaves behind when a restricted host goes offline.
  await platform.succeed("first", "hostnames", "add", "a.test", "--app=a");
  for (const sql of [
    `INSERT INTO apps (id, settings) VALUES ('settings/@grant/identity/r', '{"region":"ams","pool":"p","ip":"127.0.0.1"}')`,
    "INSERT INTO machines (id, app_id, node_id, state) VALUES ('r~1', 'a', 'r', 'started')",
    "INSERT INTO services (machine_id, name, node_id, address, protocol)" +
      ` VALUES ('r~1', 'web', 'r', '127.0.0.1:${(server.address() as AddressInfo).port}', 'http')`,
  ])
    await platform.succeed("w", "exec", sql);
  await until("the edge explains the exclusion", async () =>
    (await platform.run("first", "explain", "a.test")).stdout.includes("the app a is not granted"),
  );
  await untilStatus(503);
  await platform.succeed("w", "grants", "set", "--pool=p", "--app=b,a", "--network=127.0.0.1");
  await untilStatus(200);
  expect(await platform.succeed("first", "grants", "list")).toMatch(
    /^pool +p +a,b +127\.0\.0\.1$/m,
  );
  const overlapping = await platform.run(
    "first",
    "grants",
    "set",
    "--host=x",
    "--app=c",
    "--network=127.0.0.0/8",
  );
  expect(overlapping.stderr).toContain("the pool p has other apps in the same network");
  expect(await platform.succeed("first", "apps", "list")).not.toContain("grant");

  const call = (token: string, method: string, path: string, body: object | null = null) =>
    send(splitHostPort([api.addr].flat()[0]!).port, path, {
      method,
      headers: { authorization: `Bearer ${token}` },
      ...(body && { body: JSON.stringify(body) }),
    });
  const created = await call("secret", "POST", "/v1/tokens", { name: "a", scope: "app", app: "a" });
  const { token } = JSON.parse(created.text) as { token: string };
  const statuses = [
    await call(token, "GET", "/v1/grants"),
    await call(token, "PUT", "/v1/grants/pools/p", { apps: ["a"] }),
    await call(token, "DELETE", "/v1/grants/pools/p"),
    await call("secret", "PUT", "/v1/grants/pools/p", { apps: ["a"], network: [] }),
    await call("secret", "PUT", "/v1/grants/pools/a%2Fb", { apps: ["a"] }),
    await call("secret", "DELETE", "/v1/grants/hosts/p"),
  ].map(({ status }) => status);
  expect(statuses).toEqual([403, 403, 403, 422, 422, 404]);

  expect(await platform.succeed("first", "grants", "set", "--pool=p", "--app=b")).toContain(
    "no longer serve a",
  );
  await untilStatus(503);
  await platform.succeed("first", "grants", "rm", "--pool=p");
  expect(await platform.succeed("first", "history")).toContain("grant of pool p");

  await platform.succeed("first", "grants", "set", "--host=y,z", "--app=c");
  const hosts = ["--host=x", "--host=typo", "--host=y"];
  const revoked = await platform.run("first", "grants", "rm", ...hosts);
  expect([revoked.code === 0, revoked.stderr]).toEqual([
    false,
    expect.stringContaining("host typo: "),
  ]);
  const left = await platform.succeed("first", "grants", "list");
  expect(left.match(/^host +\w+/gm)).toEqual([expect.stringMatching(/ z$/)]);
});

test("a removed host's name can join again as a restricted host once its objects are deleted, and is then no longer blocked", async () => {
  await using platform = await Platform.createPlain(
    CLUSTER_ID,
    "--role=worker",
    ...(await freePortFlags()),
  );
  await platform.addOnFreePorts("old");
  await platform.stopSigner("first");
  await using _signer = await start(platform, "first");
  await platform.succeed("first", "exec", "INSERT INTO nodes (id, kind) VALUES ('old', 'worker')");
  await platform.succeed("first", "hosts", "remove", "old");
  const token = await platform.token("--role=restricted", "--name=old");
  expect((await platform.join("new", token)).stderr).toContain("belongs to a member");
  await platform.succeed("first", "hosts", "remove", "old", "--objects=take-over");
  expect(await platform.join("new", token)).toMatchObject({ code: 0 });
  expect(blockedNamesOf(new RemovalStore(platform.path("first", "state")).all).get("old")).toBe(
    false,
  );
});

/** The fixture's signer gives this ID to the hosts that join. */
const CLUSTER_ID = "--set=gossip.cluster_id=7";

async function start(platform: Platform, host: string): Promise<AsyncDisposable> {
  const isEdge = platform.read(host, "../patina.toml").includes("[proxy]");
  const args = [isEdge ? "run" : "agent", "--config", platform.path(host, "../patina.toml")];
  const running = startPatina(args, { env: TOLERANT_CONFIG });
  onTestFinished(() => running.end());
  await until(`${host} has started`, () =>
    ["replica-started", "edge-ready"].every((event) => running.output.stderr.includes(event)),
  );
  return { [Symbol.asyncDispose]: () => running.end() };
}
