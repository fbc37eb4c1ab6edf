/** Tests HTTP/3 with third-party clients against real edge processes, across upgrades and crashes. */
import { execFileSync, spawn } from "node:child_process";
import { X509Certificate, createHash, randomBytes } from "node:crypto";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { success } from "#base/result.ts";
import { endProcess } from "#bench/support/local-cluster.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { Http3Sockets } from "#watchdog/supervisor/http3-sockets.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { textOfPage } from "../http2/chromium.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { ROOT } from "../../support/source-tree.ts";
import { HTTP3_CLIENTS, Http3Client, type Http3Connection, type Load } from "./clients.ts";
import { Http3Edge } from "./edge-fixture.ts";
import { LossyRelay } from "./lossy-relay.ts";

describe("an edge with three threads", needs("quic-go", "aioquic"), () => {
  let edge: Http3Edge;
  let keyDirectory: ReturnType<typeof mkdtempDisposableSync>;
  beforeAll(async () => {
    keyDirectory = mkdtempDisposableSync(join(tmpdir(), "patina-http3-"));
    const edge_key_file = join(keyDirectory.path, "edge.key");
    expect(await callPatina(["certs", "key", "create", edge_key_file])).toMatchObject({ code: 0 });
    edge = await Http3Edge.start({
      proxy: { threads: 3 },
      config: { certificates: { edge_key_file } },
    });
    // An upgrade finishes only when every thread receives new connections.
    await edge.upgrade();
  });
  afterAll(async () => {
    await edge[Symbol.asyncDispose]();
    keyDirectory.remove();
  });

  test.each(HTTP3_CLIENTS)(
    "keeps the connections of %s when their address changes",
    async (name) => {
      using client = new Http3Client(name);
      for (let count = 0; count < 12; count++) {
        const connection = await client.connect(edge.target);
        await expectOk(connection);
        await connection.migrate("127.0.0.2");
        await expectOk(connection);
        await connection.close();
      }
    },
  );

  test.each(HTTP3_CLIENTS)("echoes bodies to %s when 2 in 100 packets are lost", async (name) => {
    using client = new Http3Client(name);
    using relay = await LossyRelay.start({ targetPort: edge.port, loss: 0.02 });
    const connection = await client.connect({ ...edge.target, port: relay.port });
    const bodies = Array.from({ length: 4 }, () => randomBytes(150_000));
    const echoes = await Promise.all(
      bodies.map((body) => connection.fetch({ path: "/echo", body })),
    );
    expect(echoes.map(({ body }, at) => body.equals(bodies[at] as Buffer))).toEqual([
      true,
      true,
      true,
      true,
    ]);
    expect(Math.min(relay.toClient.dropped, relay.toServer.dropped)).toBeGreaterThan(0);
    await connection.close();
  });

  test(
    "is reached by Chromium over HTTP/3 after it has seen Alt-Svc",
    needs("chromium"),
    async () => {
      await edge.publish("browser.test");
      edge.page = browserPage(edge.machinePort);
      const text = await textOfPage(`https://browser.test:${edge.port}/page`, [
        "--enable-quic",
        "--no-proxy-server",
        // Chromium ignores Alt-Svc after a certificate error, even one that it was told to ignore.
        `--ignore-certificate-errors-spki-list=${publicKeyHash(join(edge.host.folder, "server.pem"))}`,
        "--host-resolver-rules=MAP browser.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        // This permits a private CA for the host. It names another port, so that QUIC is not forced.
        "--origin-to-force-quic-on=browser.test:1",
      ]);
      expect(JSON.parse(text)).toEqual({ page: "h2", fetch: "h3", echoedBytes: 500_000 });
    },
  );

  test("renews Alt-Svc over HTTP/3, and clears it for an app that has opted out", async () => {
    await edge.publish("out.test", { http3: false });
    using client = new Http3Client("quic-go");
    for (const [serverName, altSvc] of [
      ["app.test", 'h3=":443"; ma=3600'],
      ["out.test", "clear"],
    ] as const) {
      const connection = await client.connect({ ...edge.target, serverName });
      expect(await connection.fetch()).toMatchObject({
        status: 200,
        headers: { "alt-svc": altSvc },
      });
      await connection.close();
    }
  });

  test("reports its threads in patina status", async () => {
    expect(await edge.statusLine()).toBe("http3    serving on 3 threads");
  });

  test("serves a response over HTTP/3 from the cache", async () => {
    await edge.publish("cached.test", { cache: true });
    using client = new Http3Client("quic-go");
    const connection = await client.connect({ ...edge.target, serverName: "cached.test" });
    const [miss, hit] = [
      await connection.fetch({ path: "/cached" }),
      await connection.fetch({ path: "/cached" }),
    ];
    expect([hit.status, hit.body]).toEqual([200, miss.body]);
    expect(hit.headers).toMatchObject({ age: expect.any(String), "alt-svc": 'h3=":443"; ma=3600' });
    await connection.close();
  });

  test("loads a certificate from the store during a handshake", async () => {
    const leaf = await makeCustomCertificate({ subject: "CN=stored", names: ["stored.test"] });
    const file = join(edge.host.folder, "stored.pem");
    writeFileSync(file, leaf.keyPem + leaf.pem);
    await edge.publish("stored.test");
    const added = await callPatina(["certs", "add", file, "--config", edge.host.configFile]);
    expect(added).toMatchObject({ code: 0 });
    using client = new Http3Client("quic-go");
    await until("the stored certificate is served", async () => {
      const connection = await client.connect({ ...edge.target, serverName: "stored.test" });
      await expectOk(connection);
      await connection.close();
      return connection.certificateNames?.includes("stored.test") === true;
    });
  });

  test("fails no request during two upgrades under load, and finishes a response from before them", async () => {
    using client = new Http3Client("quic-go");
    const old = await client.connect(edge.target);
    const slow = await old.open({ path: "/slow" });
    expect(String((await slow.read(6)).body)).toBe("begun ");
    const load = await client.startLoad({ ...edge.target, connections: 6, streams: 2 });
    await untilMoreRequests(load);
    for (let upgrades = 1; upgrades <= 2; upgrades++) {
      await edge.upgrade();
      await until(
        "the load has reconnected",
        async () => (await load.counts()).connections >= 6 * (upgrades + 1),
      );
      await untilMoreRequests(load);
    }
    expect(Object.keys((await load.finish()).outcomes)).toEqual(["200 2"]);
    await old.migrate();
    edge.finishSlowResponses();
    expect(String((await slow.read()).body)).toBe("and ended");
  });
});

test(
  "after a crash, the standby process sends stateless resets and accepts new connections",
  needs("quic-go"),
  async () => {
    await using edge = await Http3Edge.start({
      proxy: { threads: 2 },
      config: { watchdog: { standby_ms: 1 } },
    });
    // The replacement must get the sockets that the upgrade has moved to.
    await edge.upgrade();
    const done = await edge.host.logged("upgrade-done");
    await edge.host.logged("standby", { from: edge.host.log.indexOf(done) });
    using client = new Http3Client("quic-go");
    const connections = await connectMany(client, edge, 6);
    process.kill(Number(done["pid"]), "SIGKILL");
    await Promise.all(
      connections.map((one) => expect(one.fetch()).rejects.toThrow("stateless reset")),
    );
    const next = await client.connect(edge.target);
    await until("the app is routed again", async () => (await next.fetch()).status === 200);
    await next.close();
  },
);

test(
  "after an upgrade and a crash of all processes, the restarted edge sends stateless resets",
  needs("quic-go"),
  async () => {
    await using edge = await Http3Edge.start();
    await edge.upgrade();
    const done = await edge.host.logged("upgrade-done");
    using client = new Http3Client("quic-go");
    const connections = await connectMany(client, edge, 3);
    // A stopped process cannot close its connections when it notices that the supervisor has exited.
    process.kill(Number(done["pid"]), "SIGSTOP");
    edge.host.signal("SIGKILL");
    process.kill(Number(done["pid"]), "SIGKILL");
    await edge.host.end();
    edge.host.start();
    await edge.host.routes("app.test", "ok");
    await Promise.all(
      connections.map((one) => expect(one.fetch()).rejects.toThrow("stateless reset")),
    );
  },
);

test("a new edge and a stopping edge refuse HTTP/3 connections", needs("quic-go"), async () => {
  const bootstrap = [`127.0.0.1:${(await freePorts(1))[0]}`];
  await using edge = await Http3Edge.create({ config: { gossip: { bootstrap } } });
  using client = new Http3Client("quic-go");
  edge.host.start();
  await edge.host.logged("replica-started");
  await expect(client.connect(edge.target)).rejects.toThrow("CONNECTION_REFUSED");

  await callPatina(["sync", "accept-loss", "--yes", "--config", edge.host.configFile]);
  await edge.publishMachine();
  const download = await (await client.connect(edge.target)).open({ path: "/slow" });
  await download.response();
  edge.host.signal("SIGTERM");
  await expect
    .poll(() => client.connect(edge.target).catch(String), { timeout: 120_000 })
    .toEqual(expect.stringContaining("CONNECTION_REFUSED"));
  edge.finishSlowResponses();
  expect(String((await download.read()).body)).toBe("begun and ended");
});

test(
  "a stopping edge refuses HTTP/3 connections on the threads that have finished their drain",
  needs("quic-go"),
  async () => {
    const proxy = { threads: 3, drain_wait_ms: 0, drain_timeout_ms: 600_000 };
    await using edge = await Http3Edge.start({ proxy });
    using client = new Http3Client("quic-go");
    const download = await (await client.connect(edge.target)).open({ path: "/slow" });
    await download.response();
    edge.host.signal("SIGTERM");
    const connect = () => client.connect(edge.target).catch(String);
    await expect
      .poll(connect, { timeout: 120_000 })
      .toEqual(expect.stringContaining("CONNECTION_REFUSED"));
    for (let count = 0; count < 40; count += 1)
      expect(await connect()).toContain("CONNECTION_REFUSED");
    edge.finishSlowResponses();
    expect(String((await download.read()).body)).toBe("begun and ended");
    await edge.host.logged("supervisor-ends");
  },
);

// Runs only in the full suite, because the standby starts to serve after a silence of 15 s.
test.runIf(IS_FULL)(
  "a standby covers all threads of a frozen process, and serves HTTP/3 on them once it is active",
  needs("quic-go"),
  async () => {
    const config = { watchdog: { standby_ms: 1 } };
    await using edge = await Http3Edge.start({ proxy: { threads: 3, table_save_ms: 100 }, config });
    const table = `${edge.host.databaseFile}.table`;
    await until("the route is saved", () => readFileSync(table).includes("app.test"));
    await edge.host.logged("standby");
    const pid = edge.host.edgePid();
    process.kill(pid, "SIGSTOP");
    const responses = await Promise.all(Array.from({ length: 24 }, () => edge.headOf("app.test")));
    expect(new Set(responses.map(({ status }) => status))).toEqual(new Set(["200"]));
    const from = edge.host.log.length;
    // This throws if the responses had to wait until the supervisor killed the process.
    process.kill(pid, "SIGKILL");
    await edge.host.logged("replica-started", { from });
    using client = new Http3Client("quic-go");
    for (const connection of await connectMany(client, edge, 24)) await expectOk(connection);
    expect(await edge.statusLine()).toBe("http3    serving on 3 threads");
  },
);

test(
  "a crashed thread loses only its own connections, and its replacement accepts new ones",
  needs("quic-go"),
  async () => {
    const fault = { enabled: true, crash_path: "/crash", loop: "data-plane-1" };
    const watchdog = { allow_fault_injection: true, replace_ms: 60_000 };
    await using edge = await Http3Edge.start({
      proxy: { threads: 2 },
      config: { fault, watchdog },
    });
    await edge.upgrade();
    using client = new Http3Client("quic-go");
    // The probability that all of them reach the same thread is 2^-39.
    const connections = await connectMany(client, edge, 40);
    const crashing = Promise.allSettled(connections.map((one) => one.fetch({ path: "/crash" })));
    await edge.host.logged("data-plane-replaced");
    // An exiting thread closes its connections. If that packet is lost, its replacement resets them.
    const outcomeOf = (one: Http3Connection): Promise<string> =>
      one.fetch().then(
        ({ status }) => String(status),
        (error: Error) => error.message.replace(/.*(?:H3_NO_ERROR|stateless reset).*/, "closed"),
      );
    const outcomes = await Promise.all(connections.map(outcomeOf));
    expect(new Set(outcomes)).toEqual(new Set(["200", "closed"]));
    await crashing;
    await connectMany(client, edge, 20);
  },
);

test(
  "if the network device rejects segmentation offload, the edge stops using it and loses no data",
  needs("quic-go"),
  async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-http3-"));
    const [library, record] = [join(directory.path, "no-gso.so"), join(directory.path, "record")];
    const source = join(import.meta.dirname, "no-gso.c");
    execFileSync("cc", ["-shared", "-fPIC", `-DRECORD="${record}"`, source, "-o", library]);
    await using edge = await Http3Edge.start({
      proxy: { threads: 1 },
      env: { LD_PRELOAD: library },
    });
    using client = new Http3Client("quic-go");
    const connection = await client.connect(edge.target);
    const body = randomBytes(500_000);
    expect((await connection.fetch({ path: "/echo", body })).body.equals(body)).toBe(true);
    expect(readFileSync(record, "utf8")).toBe("rejected\n");
    await connection.close();
  },
);

test(
  "with sockets from systemd, HTTP/3 works before and after an upgrade",
  needs("quic-go"),
  async () => {
    await using edge = await Http3Edge.create();
    const address = success({ host: "127.0.0.1", port: edge.port, ipv6Only: false });
    const systemd = new Http3Sockets({ address, threads: 2, passed: [] });
    const lease = systemd.lease({ isUpgrade: false });
    const fds = "fds" in lease.grant ? lease.grant.fds : [];
    const command = [
      process.execPath,
      join(ROOT, "cli", "cli.ts"),
      "run",
      "--config",
      edge.host.configFile,
    ];
    const child = spawn("sh", ["-c", 'LISTEN_PID=$$ exec "$@"', "sh", ...command], {
      env: { ...process.env, LISTEN_FDS: "2", LISTEN_FDNAMES: "http3:http3" },
      stdio: ["ignore", "ignore", "ignore", ...fds],
    });
    await using stack = new AsyncDisposableStack();
    stack.defer(async () => {
      await endProcess(child);
      lease.release();
      systemd.closeIfUnused();
    });
    await edge.publishMachine();
    using client = new Http3Client("quic-go");
    const before = await client.connect(edge.target);
    const slow = await before.open({ path: "/slow" });
    await slow.response();
    await edge.upgrade();
    const after = await client.connect(edge.target);
    await expectOk(after);
    // The process from before the first upgrade still has the only other socket.
    await expect(edge.upgrade()).rejects.toThrow();
    edge.finishSlowResponses();
    expect(String((await slow.read()).body)).toBe("begun and ended");
    await after.close();
  },
);

async function expectOk(connection: Http3Connection): Promise<void> {
  const { status, body } = await connection.fetch();
  expect([status, String(body)]).toEqual([200, "ok"]);
}

/** Opens connections, and sends one request on each. */
function connectMany(
  client: Http3Client,
  edge: Http3Edge,
  count: number,
): Promise<Http3Connection[]> {
  return Promise.all(
    Array.from({ length: count }, async () => {
      const connection = await client.connect(edge.target);
      await expectOk(connection);
      return connection;
    }),
  );
}

async function untilMoreRequests(load: Load): Promise<void> {
  const count = async () =>
    Object.values((await load.counts()).outcomes).reduce((sum, one) => sum + one, 0);
  const wanted = (await count()) + 100;
  await until("the load has sent 100 more requests", async () => (await count()) >= wanted);
}

function publicKeyHash(certificateFile: string): string {
  const { publicKey } = new X509Certificate(readFileSync(certificateFile));
  return createHash("sha256")
    .update(publicKey.export({ type: "spki", format: "der" }))
    .digest("base64");
}

/**
 * Returns a page that fetches until the browser uses HTTP/3, and then uploads a body. Chromium prints
 * the page after its load event, which a pending image delays until the script has finished.
 */
function browserPage(machinePort: number): string {
  return `<!doctype html><link rel="icon" href="data:,"><body><script>
    const image = (path) => Object.assign(new Image(), { src: "http://127.0.0.1:${machinePort}" + path });
    const timedFetch = async (path, options) => {
      const bytes = (await (await fetch(path, options)).arrayBuffer()).byteLength;
      const url = new URL(path, location).href;
      while (performance.getEntriesByName(url).length === 0) await new Promise((wake) => setTimeout(wake, 10));
      const [{ nextHopProtocol }] = performance.getEntriesByName(url);
      performance.clearResourceTimings();
      return { bytes, protocol: nextHopProtocol };
    };
    window.pending = image("/slow");
    (async () => {
      const [{ nextHopProtocol: page }] = performance.getEntriesByType("navigation");
      while ((await timedFetch("/")).protocol !== "h3" && performance.now() < 45000) {}
      const { bytes, protocol } = await timedFetch("/echo", { method: "POST", body: new Uint8Array(500000) });
      return { page, fetch: protocol, echoedBytes: bytes };
    })().catch(String).then((result) => {
      document.body.textContent = JSON.stringify(result);
      setInterval(() => (window.done = image("/finish?" + performance.now())), 100);
    });
  </script></body>`;
}
