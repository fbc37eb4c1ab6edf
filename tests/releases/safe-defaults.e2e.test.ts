/** Upgrades clusters that `patina init` of 0.8 has created, and rolls them back, as the upgrade guide describes. */
import { once } from "node:events";
import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { runPatina, startPatina } from "../support/process-fixture.ts";
import { get, send, until } from "../support/request-fixture.ts";
import { Traffic } from "../support/traffic-fixture.ts";

const tree = await earlierTree(RELEASES["0.8"]);
const OLD = tree.ok
  ? { code: tree.value, env: { NODE_COMPILE_CACHE: join(tree.value, "cache") } }
  : {};
const NEW = {};
type Build = typeof OLD;
afterAll(() => {
  if (tree.ok) rmSync(tree.value, { recursive: true, force: true });
});

test.skipIf(!tree.ok)(
  "a plain cluster of 0.8 is upgraded only after its config decides, and no request or connection fails",
  { timeout: 600_000 },
  async () => {
    const { edge, worker, stopTraffic } = await startCluster({ isSecure: false });
    const configBefore = edge.read("patina-data/state/effective-config.json");

    const check = await edge.run(NEW, "check");
    expect(check.stderr).toMatch(/^upgrade step, required: api\.authz\.required: /m);
    expect(check.stderr).toMatch(
      /^upgrade step, required: local_services\.tcp_connect_as: .*db\/pg/m,
    );
    for (const command of [["upgrade"], ["upgrade", "--dry-run"], ["reload"]]) {
      expect(await edge.run(NEW, ...command), command.join(" ")).toMatchObject({
        code: 10,
        stderr: expect.stringMatching(/not upgraded[^]*api\.authz\.required[^]*tcp_connect_as/),
      });
    }
    expect(edge.read("patina-data/state/effective-config.json")).toBe(configBefore);
    expect(existsSync(edge.path("patina-data/patina.db.admin-token"))).toBe(false);
    // Without a relay, only the edge connects to the database.
    expect((await worker.run(NEW, "upgrade")).stderr).not.toContain("tcp_connect_as");

    const edgeKeys = '[api.authz]\nrequired = true\n[local_services]\ntcp_connect_as = "local"\n';
    appendFileSync(edge.configFile, edgeKeys);
    appendFileSync(worker.configFile, "[api.authz]\nrequired = false\n");
    await edge.succeed(NEW, "upgrade");
    await worker.succeed(NEW, "upgrade");
    const token = (await edge.succeed(NEW, "tokens", "admin")).trim();
    expect([await edge.apiStatus(), await edge.apiStatus(token)]).toEqual([401, 200]);
    expect(await worker.apiStatus()).toBe(200);
    expect((await edge.run(NEW, "check")).stderr).not.toContain("upgrade step");

    edge.edit("required = true", `bearer-token = "${token}"`);
    worker.edit("[api.authz]\nrequired = false\n", "");
    await worker.succeed(OLD, "upgrade");
    await edge.succeed(OLD, "upgrade");
    expect([await edge.apiStatus(), await edge.apiStatus(token)]).toEqual([401, 200]);
    expect(await stopTraffic()).toEqual({ failures: [], sources: ["127.0.0.1"] });
  },
);

test.skipIf(!tree.ok)(
  "a secure cluster of 0.8 is upgraded and rolled back without an edit, and no request or connection fails",
  { timeout: 600_000 },
  async () => {
    const { edge, worker, stopTraffic } = await startCluster({ isSecure: true });
    expect((await edge.run(NEW, "check")).stderr).not.toContain("upgrade step");
    for (const build of [NEW, OLD]) {
      await edge.succeed(build, "upgrade");
      await worker.succeed(build, "upgrade");
      expect([await edge.apiStatus(), await worker.apiStatus()]).toEqual([401, 401]);
    }
    expect(await stopTraffic()).toEqual({ failures: [], sources: ["127.64.0.1"] });
  },
);

/** Starts an edge and a worker host of 0.8, with HTTP and TCP traffic to the worker host's apps. */
async function startCluster({ isSecure }: { isSecure: boolean }) {
  const directory = mkdtempSync(join(tmpdir(), "patina-defaults-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const [edge, worker] = [
    await createHost(directory, "edge"),
    await createHost(directory, "worker"),
  ];
  const [http, https, signer, tcp, unused] = await freePorts(5);
  const keys = [
    `proxy.http=127.0.0.1:${http}`,
    `signer.addr=127.0.0.1:${signer}`,
    "proxy.tcp.host=127.0.0.1",
    `proxy.tcp.ports=[${tcp}]`,
  ];
  const secure = [
    "--secure",
    `--set=proxy.tls.addr=127.0.0.1:${https}`,
    `--set=acme.directory=https://127.0.0.1:${unused}/`,
  ];
  const flags = [...keys.map((key) => `--set=${key}`), ...(isSecure ? secure : [])];
  const created = await edge.succeed(OLD, "init", ...edge.flags, ...flags);
  // A hand-written config, or one from before 0.6, lacks this section.
  if (!isSecure) edge.edit(/^\[local_services\]\n(?:.+\n)+/m, "");
  await edge.start("run");
  await worker.succeed(OLD, "join", /patina1_\S+/.exec(created)![0], ...worker.flags);
  await worker.start("agent");

  const web = await listen(createHttpServer((_, response) => response.end("ok")));
  const database = await listen(
    createServer((socket) =>
      socket.on("error", () => socket.destroy()).end(socket.remoteAddress ?? ""),
    ),
  );
  const machine = (app: string, service: object) => ({
    id: `${app}-1`,
    app,
    state: "started",
    services: [service],
  });
  const objects = {
    hostnames: [
      { id: "one.test", app: "one", tls: "off" },
      { id: `:${tcp}`, app: "db", service: "pg" },
    ],
    apps: [{ id: "one", settings: { redirect_https: false } }],
    machines: [
      machine("one", { name: "web", address: web }),
      machine("db", { name: "pg", address: database, protocol: "tcp" }),
    ],
  };
  writeFileSync(worker.path("objects.json"), JSON.stringify(objects));
  await worker.succeed(OLD, "publish", worker.path("objects.json"));
  await until("the app is routed", async () => {
    return (await send(http!, "/", { headers: { host: "one.test" } })).status === 200;
  });
  await until("the database is routed", async () => (await readSource(tcp!)) !== "");

  const sources = new Set<string>();
  const requests = new Traffic({ ip: "127.0.0.1", httpPort: http! }, { pauseMs: 50 });
  const connections = new Traffic(
    async () => {
      const failure = await readSource(tcp!).then(
        (source) => (sources.add(source), null),
        errorText,
      );
      return { sentMs: 0, finishedMs: 0, failure };
    },
    { pauseMs: 50 },
  );
  onTestFinished(async () => void (await Promise.all([requests.stop(), connections.stop()])));
  const stopTraffic = async () => {
    await Promise.all([requests.flows(), connections.flows()]);
    const failures = [...(await requests.stop()), ...(await connections.stop())];
    return { failures, sources: [...sources] };
  };
  return { edge, worker, stopTraffic };
}

async function createHost(directory: string, name: string) {
  const path = (file: string): string => join(directory, name, file);
  const configFile = path("patina.toml");
  const [gossip, api, metrics] = await freePorts(3);
  const ports = { "gossip.addr": gossip, "api.addr": api, "telemetry.prometheus.addr": metrics };
  const run = (build: Build, ...args: string[]) =>
    runPatina(["--config", configFile, ...args], build);
  return {
    path,
    configFile,
    run,
    flags: [
      `--name=${name}`,
      "--addr=127.0.0.1",
      ...Object.entries(ports).map(([key, port]) => `--set=${key}=127.0.0.1:${port}`),
    ],
    read: (file: string): string => readFileSync(path(file), "utf8"),
    edit(from: string | RegExp, to: string): void {
      const text = readFileSync(configFile, "utf8");
      expect(text).toMatch(from);
      writeFileSync(configFile, text.replace(from, to));
    },
    async succeed(build: Build, ...args: string[]): Promise<string> {
      const outcome = await run(build, ...args);
      expect(outcome, `${name}: ${args[0]}: ${outcome.stderr}`).toMatchObject({ code: 0 });
      return outcome.stdout;
    },
    async start(command: "run" | "agent"): Promise<void> {
      const env = { ...TOLERANT_CONFIG, ...OLD.env, PATINA__PROXY__OVERLOAD__LOOP_DELAY_MS: "0" };
      const host = startPatina([command, "--config", configFile], { ...OLD, env });
      onTestFinished(() => host.end());
      await until(`${name} is ready`, async () => {
        expect(host.hasEnded, host.output.stderr).toBe(false);
        return (await get(metrics!, "/readyz")).status === 200;
      });
    },
    async apiStatus(token?: string): Promise<number> {
      const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
      return (await send(api!, "/v1/apps", { headers })).status;
    },
  };
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Connects to the database through the edge, and returns the address from which it saw the connection. */
async function readSource(port: number): Promise<string> {
  return (await connect(port, "127.0.0.1").toArray()).join("");
}
