/** Removes hosts from running clusters, and checks each way in which they could keep their influence. */
import { createPrivateKey } from "node:crypto";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer, get as httpGet, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { connect } from "node:tls";
import { expect, test } from "vitest";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { splitHostPort } from "#base/net/host-port.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { HostRegistry } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import { RemovalIssuer } from "#proxy/control/hosts/enrollment/signer/removal-issuer.ts";
import { statementOf } from "#proxy/removals/removal-fixture.ts";
import { RemovalStore, storeRemovals } from "#proxy/removals/removal-store.ts";
import { blockedNamesOf, removalIdOf, signRemoval } from "#proxy/removals/removal.ts";
import type { TransportCertificates } from "#replica/driver/certificates/certificate-check.ts";
import { probeHandshake } from "#replica/driver/certificates/certificate-probe.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { deliverRemovals } from "#replica/driver/certificates/removal-delivery.ts";
import { transportCertificates } from "#replica/driver/certificates/transport-certificates.ts";
import { HOST_REMOVED } from "#replica/driver/quic/peer-identity.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

test("a removed worker host loses its connections and traffic, until its name joins with new keys", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  await platform.addOnFreePorts("w");
  await platform.addOnFreePorts("offline");
  const earlier = fleet.certificatesOf("w");
  await platform.succeed("w", "tls", "renew");
  const renewed = fleet.certificatesOf("w");
  await platform.stopSigner("first");
  await Promise.all([fleet.start("first", "run"), fleet.start("w", "agent")]);
  await fleet.publish("w");
  await until("the edge routes to w", async () => (await fleet.status("first")) === 200);
  expect(await fleet.probe("first", earlier)).toBeNull();
  const backup = platform.path("first", "before-removal.db");
  await platform.succeed("first", "backup", backup);
  await platform.succeed("w", "exec", "DELETE FROM nodes WHERE id = 'w'");

  const output = await platform.succeed("first", "hosts", "remove", "w");
  expect(output).toMatch(/reject it now: 1 of 2[^]*not confirmed[^]*\n {2}offline: /);
  await fleet.api("w", "PUT", "/v1/hostnames/stolen.test", { app: "a" });
  for (const one of [earlier, renewed])
    expect(await fleet.probe("first", one)).toContain(HOST_REMOVED);
  await until("w gets no traffic", async () => (await fleet.status("first")) === 503);
  const [removal] = fleet.removalsOf("first");
  const forged = { ...removal, name: "first", keys: ["0".repeat(40)] };
  expect(await fleet.deliver("first", forged)).toMatchObject({
    reason: expect.stringContaining("not signed"),
  });

  expect(await platform.succeed("first", "hostnames", "list")).not.toContain("stolen.test");

  // The host that was offline cannot reach a signer, so it depends on its peers.
  fs.writeFileSync(platform.path("offline", "tls/signers.json"), "[]");
  const deadEnd = platform.config("offline").gossip.addr;
  await fleet.stop("w");
  await fleet.start("offline", "agent", `--set=renewal.signers=["${deadEnd}"]`);
  await until(
    "it rejects w",
    async () => !!(await fleet.probe("offline", renewed))?.includes(HOST_REMOVED),
  );
  await fleet.stop("offline");

  // Without its signer's record and without peers, the edge has only its own file.
  await fleet.stop("first");
  const marker = platform.path("first", `ca/hosts/${removal?.keys[0]}.removed`);
  fs.renameSync(marker, `${marker}-away`);
  await fleet.start("first", "run");
  expect(await fleet.probe("first", renewed)).toContain(HOST_REMOVED);
  expect(await fleet.status("first")).toBe(503);
  fs.renameSync(`${marker}-away`, marker);

  fs.rmSync(platform.path("w", ".."), { recursive: true });
  await platform.addOnFreePorts("w");
  expect(new RemovalStore(platform.path("w", "state")).keys).toEqual(new Set(removal?.keys));
  await fleet.start("w", "agent");
  await until("the new w gets traffic", async () => (await fleet.status("first")) === 200);
  expect(await fleet.deliver("first", removal)).toEqual({ kind: "enforced" });
  expect(blockedNamesOf(fleet.removalsOf("first")).get("w")).toBe(false);
  expect(await fleet.probe("first", fleet.certificatesOf("w"))).toBeNull();
  expect(await fleet.probe("first", renewed)).toContain(HOST_REMOVED);

  expect(await platform.succeed("first", "hosts", "remove", "w", "--objects=take-over")).toMatch(
    /hostnames: \d taken over\nmachines: 1 deleted\napps: 1 taken over/,
  );
  expect(await platform.succeed("first", "hostnames", "list")).toMatch(/^a\.test .* first$/m);

  const latest = fleet.certificatesOf("w");
  await Promise.all([fleet.stop("first"), fleet.stop("w")]);
  fs.rmSync(platform.path("first", "ca/hosts"), { recursive: true });
  await platform.succeed("first", "restore", "--yes", backup);
  await fleet.start("first", "run");
  for (const one of [earlier, latest])
    expect(await fleet.probe("first", one)).toContain(HOST_REMOVED);
  expect(await platform.succeed("first", "explain", "a.test")).toContain(
    "its host w has been removed",
  );
});

test("with a cluster per region, a removal crosses clusters and closes gateways in both directions", async () => {
  await using fleet = await Fleet.create("--cluster-per-region");
  const { platform } = fleet;
  await platform.addOnFreePorts("far", "--role=edge", "--region=fra", "--new-region");
  await platform.addOnFreePorts("w", "--region=fra");
  await platform.addOnFreePorts("x", "--region=fra");
  await platform.stopSigner("first");
  await fleet.start("first", "run");
  await Promise.all([fleet.start("far", "run"), fleet.start("w", "agent")]);
  await fleet.publish("w");
  await fleet.api("far", "PUT", "/v1/hostnames/far.test", { app: "a" });
  // The list fails until the new host has caught up.
  await until("w has far's hostname", async () =>
    (await platform.run("w", "hostnames", "list")).stdout.includes("far.test"),
  );
  await until("ams routes to fra", async () => (await fleet.status("first")) === 200);

  // Only the signer's own host gets this removal, as if a firewall blocked the command.
  const ca = platform.path("first", "ca");
  const [directory, hosts] = [new CaDirectory(ca), new HostRegistry(ca)];
  await hosts.remove((await hosts.list()).hosts.find(({ name }) => name === "x")!.id);
  const removals = await new RemovalIssuer({ directory, hosts }).issue("ams", Date.now());
  await storeRemovals(platform.path("first", "state"), removals);
  const ofX = fleet.certificatesOf("x");
  await until("w rejects x", async () => !!(await fleet.probe("w", ofX))?.includes(HOST_REMOVED));

  const { gossip, gateway } = platform.config("far").global!;
  const ofFar = transportCertificates(gossip);
  const dialGateway = (session?: Buffer) =>
    connect({
      ...splitHostPort(platform.config("first").global!.gateway.addr),
      ca: ofFar.authoritiesPem!,
      cert: ofFar.client!.certificatePem,
      key: ofFar.client!.keyPem,
      session,
    }).on("error", () => undefined);
  const incoming = dialGateway();
  incoming.write(REQUEST);
  expect(String((await once(incoming, "data"))[0])).toMatch(/^HTTP\/1.1 /);
  const session = incoming.getSession();
  const outgoing = await fleet.stream("first");
  const closed = [incoming, outgoing].map(
    (one) => new Promise((resolve) => one.on("close", resolve)),
  );

  const refused = await platform.run("first", "hosts", "remove", "far", "--objects=delete");
  expect(refused.stderr).toContain("--api-addr and --token");
  expect(await platform.succeed("first", "hosts", "remove", "far")).toContain("now: 2 of 2");
  await Promise.all(closed);
  await fleet.untilRemoved("far");
  expect((await fleet.readiness("first")).status).toBe(200);
  expect(outgoing.complete).toBe(false);
  for (const resumed of [undefined, session]) {
    const again = dialGateway(resumed);
    again.write(REQUEST);
    again.resume();
    await new Promise((resolve) => again.on("close", resolve));
    expect(again.bytesRead).toBe(0);
  }
  const globalAddress = platform.config("first").global!.gossip.addr;
  expect(await fleet.probe("first", ofFar, globalAddress)).toContain(HOST_REMOVED);
  expect(await fleet.probe("w", fleet.certificatesOf("far"))).toContain(HOST_REMOVED);

  // The removed edge may have advertised its gateway under another name beforehand.
  const alias = `INSERT INTO patina_gateways VALUES ('alias', 'fra', '${gateway.addr}', 'ready')`;
  const handshakes = await fleet.handshakes("far");
  await platform.succeed("first", "exec", "--global", alias);
  const statuses = new Set<number>();
  await until("the alias has been tried", async () => {
    statuses.add(await fleet.status("first"));
    return (await fleet.handshakes("far")) > handshakes;
  });
  expect(statuses).not.toContain(200);

  const api = [
    `--api-addr=${[platform.config("w").api.addr].flat()[0]}`,
    `--token=${platform.adminToken("w")}`,
  ];
  expect(
    await platform.succeed("first", "hosts", "remove", "far", "--objects=delete", ...api),
  ).toContain("hostnames: 1 deleted");
  expect(await platform.succeed("w", "hostnames", "list")).toMatch(/^hostname.*\na\.test .* w\n$/);
});

test("a removed edge whose row remains in nodes does not block autostop", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  await platform.addOnFreePorts("gone", "--role=edge");
  await platform.stopSigner("first");
  const hooks = ["start", "stop"].map((hook) => `--set=autostart.${hook}_command=["true"]`);
  await fleet.start("first", "run", ...hooks);
  const row = `INSERT INTO nodes (id, kind, actor_id) VALUES ('gone', 'edge', '${crypto.randomUUID()}')`;
  await fleet.api("first", "POST", "/v1/transactions", [row]);
  await fleet.publish("first");
  await fleet.api("first", "PUT", "/v1/apps/a", {
    settings: { auto_start_machines: true, auto_stop_after_ms: "1s" },
  });
  await platform.succeed("first", "hosts", "remove", "gone");
  await until("the idle machine has stopped", () => fleet.hasLogged("first", "machine-stopped"));
});

test("removing a renamed host warns about the machines under its new name", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  await platform.addOnFreePorts("w");
  await platform.stopSigner("first");
  await fleet.start("first", "run");
  await fleet.start("w", "agent", "--set=replica.node=renamed");
  await until("the signer has the host's row", async () =>
    (await platform.succeed("first", "query", "SELECT id FROM nodes")).includes("renamed"),
  );
  const { stderr } = await platform.run("first", "hosts", "remove", "w");
  expect(stderr).toContain("patina machines list --node renamed");
});

test("a host that was offline during its removal learns of it from a signer, and is not ready", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  await platform.addOnFreePorts("gone");
  await platform.stopSigner("first");
  await fleet.start("first", "run");
  expect(await platform.succeed("first", "status")).not.toContain("REMOVED");
  await platform.succeed("first", "hosts", "remove", "gone");
  await fleet.start("gone", "agent");
  await fleet.untilRemoved("gone");
  expect((await fleet.readiness("first")).status).toBe(200);
});

test("a host reports a damaged removal file, and restores it from another member", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  for (const host of ["w", "gone"]) await platform.addOnFreePorts(host);
  await platform.stopSigner("first");
  const statement = statementOf("gone", {
    keys: [pinOf(platform.certificate("gone", "tls/client.pem").publicKey)],
  });
  const { pin, keyPem } = (await new CaDirectory(platform.path("first", "ca")).root()).current;
  const removal = await signRemoval(statement, [{ pin, privateKey: createPrivateKey(keyPem) }]);
  for (const host of ["first", "w"]) await storeRemovals(platform.path(host, "state"), [removal]);
  fs.truncateSync(platform.path("w", `state/removals/${removalIdOf(removal)}.json`), 20);
  const isReported = async () => /^UNREAD /m.test((await platform.run("w", "status")).stdout);

  await fleet.start("w", "agent");
  await until("w reports the file", isReported);
  await fleet.start("first", "run");
  await until("w has repaired the file", async () => !(await isReported()));
  expect(fleet.removalsOf("w")).toContainEqual(removal);
  expect(await fleet.probe("w", fleet.certificatesOf("gone"))).toContain(HOST_REMOVED);
});

test("a signer that starts with its clock 500 days ahead forgets only the removals that had expired before", async () => {
  await using fleet = await Fleet.create();
  const { platform } = fleet;
  for (const host of ["old", "recent"]) await platform.addOnFreePorts(host);
  await platform.stopSigner("first");
  // Moving the stored times back has the same effect as moving the clock forward.
  const lastRunMs = Date.now() - 500 * DAY_MS;
  const markRemoved = (host: string, atMs: number): string => {
    const id = pinOf(platform.certificate(host, "tls/client.pem").publicKey);
    const file = platform.path("first", `ca/hosts/${id}.removed`);
    fs.writeFileSync(file, "");
    fs.utimesSync(file, new Date(atMs), new Date(atMs));
    return file;
  };
  const old = markRemoved("old", lastRunMs - 500 * DAY_MS);
  const recent = markRemoved("recent", lastRunMs);
  const readings = JSON.stringify({ previousMs: lastRunMs, latestMs: lastRunMs });
  fs.mkdirSync(platform.path("first", "state"), { recursive: true });
  fs.writeFileSync(platform.path("first", "state/clock.json"), readings);

  await fleet.start("first", "run");
  await until("the signer has swept", () => !fs.existsSync(old));
  await fleet.stop("first");
  expect(fs.existsSync(recent)).toBe(true);
});

/** The fixture's signer gives this ID to the hosts that join. */
const CLUSTER_ID = "--set=gossip.cluster_id=7";
const REQUEST = "GET / HTTP/1.1\r\nhost: none.test\r\n\r\n";

/** Running hosts of one platform, and a server that acts as every machine. */
class Fleet implements AsyncDisposable {
  readonly platform: Platform;
  readonly #processes = new Map<string, PatinaProcess>();
  readonly #machine = createServer(({ url }, response) => {
    if (url === "/endless") response.write("begun");
    else response.end("ok");
  }).listen(0, "127.0.0.1");

  constructor(platform: Platform) {
    this.platform = platform;
  }

  static async create(...flags: string[]): Promise<Fleet> {
    return new Fleet(await Platform.createPlain(...flags, CLUSTER_ID, ...(await freePortFlags())));
  }

  async start(host: string, command: "run" | "agent", ...flags: string[]): Promise<void> {
    const args = [command, "--config", this.platform.path(host, "../patina.toml"), ...flags];
    const running = startPatina(args, { env: TOLERANT_CONFIG });
    this.#processes.set(host, running);
    await until(`${host} has started`, () => {
      const { stderr } = running.output;
      return stderr.includes("replica-started") && stderr.includes("edge-ready");
    });
  }

  async stop(host: string): Promise<void> {
    const running = this.#processes.get(host)!;
    running.child.kill("SIGTERM");
    await running.ending;
  }

  hasLogged(host: string, event: string): boolean {
    return this.#processes.get(host)!.output.stderr.includes(event);
  }

  async api(host: string, method: string, path: string, body: object): Promise<void> {
    expect(await this.platform.callApi(host, method, path, body)).toMatchObject({ status: 200 });
  }

  /** Publishes `a.test` with one machine. */
  async publish(host: string): Promise<void> {
    const address = `127.0.0.1:${(this.#machine.address() as AddressInfo).port}`;
    const machine = { app: "a", state: "started", services: [{ name: "web", address }] };
    await this.api(host, "PUT", "/v1/apps/a", {});
    await this.api(host, "PUT", "/v1/hostnames/a.test", { app: "a" });
    await this.api(host, "PUT", "/v1/machines/m", machine);
  }

  /** Returns the status of a request for `a.test` to an edge. */
  async status(edge: string): Promise<number> {
    return (await send(this.#portOf(edge), "/", { headers: { host: "a.test" } })).status;
  }

  /** Returns a response from `a.test` that never ends. */
  stream(edge: string): Promise<IncomingMessage> {
    const target = { host: "127.0.0.1", port: this.#portOf(edge), path: "/endless" };
    return new Promise((resolve) =>
      httpGet({ ...target, agent: false, headers: { host: "a.test" } }, (response) =>
        resolve(response.on("error", () => undefined).resume()),
      ).on("error", () => undefined),
    );
  }

  readiness(host: string): ReturnType<typeof send> {
    return send(
      splitHostPort(this.platform.config(host).telemetry.prometheus.addr!).port,
      "/readyz",
    );
  }

  /** Waits until the host reports its own removal in its readiness, its status and its log. */
  async untilRemoved(host: string): Promise<void> {
    await until(`${host} is not ready`, async () => {
      const { status, text } = await this.readiness(host);
      return status === 503 && text.includes("removed from the cluster");
    });
    expect(await this.platform.succeed(host, "status")).toMatch(/^REMOVED /m);
    await until(`${host} has logged it`, () => this.hasLogged(host, "own-host-removed"));
  }

  /** Returns the number of TLS handshakes that clients have begun with an edge. */
  async handshakes(edge: string): Promise<number> {
    const { port } = splitHostPort(this.platform.config(edge).telemetry.prometheus.addr!);
    const counts = (await send(port, "/metrics")).text.matchAll(
      /^patina_tls_handshakes_total\S* (\d+)/gm,
    );
    return counts.reduce((sum, [, count]) => sum + Number(count), 0);
  }

  certificatesOf(host: string): TransportCertificates {
    return transportCertificates(this.platform.config(host).gossip);
  }

  removalsOf(host: string) {
    return new RemovalStore(this.platform.path(host, "state")).all;
  }

  /** Returns why a host rejects gossip with these certificates, or null if it accepts them. */
  probe(
    host: string,
    certificates: TransportCertificates,
    address?: string,
  ): Promise<string | null> {
    const options = { certificates, actorId: crypto.randomUUID(), foreignClusterId: 999 };
    return probeHandshake(address ?? this.platform.config(host).gossip.addr, {
      ...options,
      addonPath: http3AddonPath(),
    });
  }

  /** Sends a removal to a host, as the member `offline`. */
  async deliver(host: string, removal: unknown) {
    const targets = [this.platform.config(host).gossip.addr];
    const frames = [Buffer.from(JSON.stringify(removal))];
    return (
      await deliverRemovals(targets, frames, this.certificatesOf("offline"), {
        addonPath: http3AddonPath(),
      })
    )[0];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#processes.values()].map((running) => running.end()));
    this.#machine.close().closeAllConnections();
    await this.platform[Symbol.asyncDispose]();
  }

  #portOf(edge: string): number {
    return splitHostPort(this.platform.config(edge).proxy.http).port;
  }
}
