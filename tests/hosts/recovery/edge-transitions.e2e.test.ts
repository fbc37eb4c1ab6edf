/** Tests which connections a real edge accepts while it stops, and while it lacks the cluster's data. */
import { once } from "node:events";
import { cpSync, existsSync, readdirSync, rmSync, utimesSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { get, send, until } from "../../support/request-fixture.ts";

test.each(IS_FULL ? ["on", "off"] : ["on"])(
  "with the addon %s, an edge refuses connections while it drains, and after a wipe until it has synced",
  async (addon) => {
    const [https = 0, tcp = 0] = await freePorts(2);
    const certificates = [{ cert_file: "server.pem", key_file: "server.key" }];
    const proxy = {
      threads: 2,
      drain_timeout_ms: 120_000,
      tls: { addr: `127.0.0.1:${https}`, certificates },
      tcp: { host: "127.0.0.1", ports: [tcp] },
    };
    const env = addon === "off" ? { PATINA_SOCKETS_ADDON: "off" } : {};
    const cluster = await Cluster.create([
      { name: "worker", kind: "worker" },
      { name: "edge", kind: "edge", bootstrap: ["worker"], config: { proxy }, env },
    ]);
    onTestFinished(() => cluster.close());
    const [worker, edge] = [cluster.host("worker"), cluster.host("edge")];
    // The kernel spreads connections over the threads' sockets, so each port is tried several times.
    const outcomes = async () => {
      const ports = [edge.httpPort, https, tcp].flatMap((port) => Array<number>(8).fill(port));
      return [...new Set(await Promise.all(ports.map(tryConnect)))].join();
    };

    const squatter = createServer();
    await once(squatter.listen(https, "127.0.0.1"), "listening");
    edge.start();
    expect(await edge.ending()).toMatchObject({ code: EXIT.portInUse });
    await once(squatter.close(), "close");

    await cluster.start("worker", "edge");
    expect(await outcomes()).toBe("connected");
    const machine = await cluster.startMachine("shop");
    await worker.publish("shop.test", machine);
    await edge.routes("shop.test", "shop");
    const download = await startDownload(edge.httpPort);
    edge.signal("SIGTERM");
    await until("the edge refuses", async () => (await outcomes()) === "ECONNREFUSED");
    await get(splitHostPort(machine.address).port, "/finish");
    expect(await download.text).toContain("and ended");
    expect(await edge.ending()).toMatchObject({ code: 0 });

    // The saved routing table outlives its database, and must not be used by the second start either.
    await worker.end();
    expect(existsSync(`${edge.databaseFile}.table`)).toBe(true);
    for (const name of readdirSync(edge.folder))
      if (/^patina\.db(?!\.table)/.test(name)) rmSync(join(edge.folder, name), { recursive: true });
    let from = edge.log.length;
    edge.start();
    await edge.logged("replica-started", { from });
    expect(await outcomes()).toBe("ECONNREFUSED");
    from = edge.log.length;
    process.kill(edge.edgePid(), "SIGKILL");
    await edge.logged("replica-started", { from });
    expect(await outcomes()).toBe("ECONNREFUSED");
    expect(JSON.parse((await get(edge.metricsPort, "/readyz")).text)).toMatchObject({
      ready: false,
      reason: "waiting for the cluster's data",
      hint: expect.stringContaining("patina sync accept-loss"),
    });
    const status = async () => (await callPatina(["status", "--config", edge.configFile])).stdout;
    expect(await status()).toMatch(/^WAITING .*does not accept visitors/m);
    if (addon === "on") await expectTaken(tcp);

    worker.start();
    await edge.logged("edge-ready", { from });
    expect(await outcomes()).toBe("connected");
    expect(await edge.request("shop.test")).toMatchObject({ status: 200, text: "shop" });
    expect(await status()).not.toContain("WAITING");
  },
);

test("the edge that ran init waits for the cluster's data after it is rebuilt from its CA keys", async () => {
  const flags = await freePortFlags();
  await using platform = await Platform.createPlain(...flags);
  const running: PatinaProcess[] = [];
  await using _stop = {
    [Symbol.asyncDispose]: async () => void (await Promise.all(running.map((one) => one.end()))),
  };
  const start = async (host: string, event: string): Promise<PatinaProcess> => {
    const args = ["run", "--config", platform.path(host, "../patina.toml")];
    const edge = startPatina(args, { env: TOLERANT_CONFIG });
    running.push(edge);
    await until(`${host} logs ${event}`, () => edge.output.stderr.includes(event));
    return edge;
  };
  await platform.stopSigner("first");
  const first = await start("first", "edge-ready");
  await platform.addOnFreePorts("second", "--role=edge");
  await platform.succeed("first", "hostnames", "add", "wiki.test", "--app=wiki");
  const second = await start("second", "edge-ready");

  const signer = `--set=signer.addr=${platform.config("first").signer?.addr}`;
  const keys = platform.path("backup", "");
  cpSync(platform.path("first", "ca"), keys, { recursive: true });
  await first.end();
  rmSync(platform.path("first", ""), { recursive: true });
  // The old config has no bootstrap addresses, so the edge would act as a new cluster with it.
  expect((await platform.run("first", "init", `--ca=${keys}`)).stderr).toContain(
    "move the config away",
  );
  rmSync(platform.path("first", ".."), { recursive: true });
  const place = ["--region=ams", "--name=first", "--addr=127.0.0.1", signer, ...flags];
  const sources = [`--ca=${keys}`, `--member=${platform.config("second").gossip.addr}`];
  await platform.succeed("first", "init", ...sources, ...place, "--set=signer.name_grace_ms=1");
  await second.end();
  const rebuilt = await start("first", "replica-started");
  const { port } = splitHostPort(platform.config("first").proxy.http);
  expect(await tryConnect(port)).toBe("ECONNREFUSED");

  await start("second", "replica-started");
  await until("the edge is ready", () => rebuilt.output.stderr.includes("edge-ready"));
  const { headers } = await send(port, "/", { headers: { host: "wiki.test" } });
  expect(headers["patina-error"]).toBe("ROUTE_NO_MACHINE");
});

test("an edge that was off for over a minute refuses visitors until its first sync, or until it finds no peer", async () => {
  const config = { watchdog: { state_folder: "state" }, proxy: { threads: 2 } };
  const cluster = await Cluster.create([
    { name: "other", kind: "edge", config },
    { name: "edge", kind: "edge", bootstrap: ["other"], config },
  ]);
  onTestFinished(() => cluster.close());
  const [other, edge] = [cluster.host("other"), cluster.host("edge")];
  const markerOf = ({ folder }: typeof edge): string => join(folder, "state/last-served");
  const restart = async ({ offSeconds }: { offSeconds: number }) => {
    const stoppedAt = Date.now() / 1_000 - offSeconds;
    utimesSync(markerOf(edge), stoppedAt, stoppedAt);
    const from = edge.log.length;
    edge.start();
    let first = 0;
    await until(
      "the edge responds",
      async () => (first = (await edge.request("shop.test")).status) > 0,
    );
    await edge.logged("edge-ready", { from });
    const hasWaited = edge.log.slice(from).some(({ event }) => event === "edge-waiting");
    await edge.end();
    return { first, hasWaited };
  };
  await cluster.start("other");
  await other.publish("shop.test", await cluster.startMachine("shop"));
  await other.routes("shop.test", "shop");
  expect(existsSync(markerOf(other))).toBe(false);
  await cluster.start("edge");
  await edge.routes("shop.test", "shop");
  await until("the edges know each other", () => [other, edge].map(markerOf).every(existsSync));
  await edge.end();

  await other.put("/v1/apps/shop", { name: "shop", settings: { ip_allow: ["192.0.2.0/24"] } });
  expect(await restart({ offSeconds: 70 })).toEqual({ first: 403, hasWaited: true });
  await other.end();
  expect(await restart({ offSeconds: 70 })).toEqual({ first: 403, hasWaited: true });
  expect(await restart({ offSeconds: 0 })).toEqual({ first: 403, hasWaited: false });
});

/** Returns `connected`, or the code of the error. */
function tryConnect(port: number): Promise<string> {
  return new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1", () => resolve(socket.destroy() && "connected"));
    socket.on("error", (error: NodeJS.ErrnoException) => {
      // The edge resets a connection to a TCP port that no app has claimed.
      resolve(error.code === "ECONNRESET" ? "connected" : (error.code ?? ""));
    });
  });
}

/** Resolves when a slow response has begun. */
async function startDownload(port: number): Promise<{ text: Promise<string> }> {
  const socket = connect(port, "127.0.0.1").setEncoding("utf8");
  socket.write("GET /slow HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n");
  await once(socket, "readable");
  return { text: socket.toArray().then((parts) => parts.join("")) };
}

async function expectTaken(port: number): Promise<void> {
  const server = createServer().listen(port, "127.0.0.1");
  onTestFinished(() => void server.close());
  await expect(once(server, "listening")).rejects.toMatchObject({ code: "EADDRINUSE" });
}
