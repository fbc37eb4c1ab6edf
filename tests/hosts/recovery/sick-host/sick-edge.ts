/** Runs an edge with the production checklist's settings on a `SickHost`, with mocks of its services. */
import { once } from "node:events";
import {
  mkdirSync,
  mkdtempDisposableSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import {
  createServer,
  get as httpGet,
  type IncomingMessage,
  type RequestListener,
} from "node:http";
import { get as httpsGet } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import type { TLSSocket } from "node:tls";
import { gunzipSync } from "node:zlib";
import { stringify } from "smol-toml";
import { expect } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { callPatina } from "../../../support/command-fixture.ts";
import { generatedToken } from "../../../support/host-files.ts";
import { openHosts } from "../../../support/host-logs.ts";
import { startPatina } from "../../../support/process-fixture.ts";
import { get, LIMIT_MS, send, until } from "../../../support/request-fixture.ts";
import { ROOT } from "../../../support/source-tree.ts";
import { LogReader } from "./log-reader.ts";
import { SickHost } from "./sick-host.ts";

export type SickEdge = Awaited<ReturnType<typeof startSickEdge>>;
export type MockService = "webhook" | "v1" | "bucket";

export async function startSickEdge() {
  await using stack = new AsyncDisposableStack();
  const directory = realpathSync(
    stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-sick-"))).path,
  );
  const certificates = await TestCertificates.create();
  const disk = join(directory, "disk");
  mkdirSync(disk);
  stack.defer(() => rmSync(certificates.folder, { recursive: true }));
  const host = new SickHost(directory, disk);
  const log = new LogReader(join(directory, "log"));
  stack.defer(() => log.close());
  /** The first path segments of the services that do not respond. */
  const silent = new Set<MockService>();
  const alerts: string[] = [];
  const app = await serve(stack, serveApp);
  const mocks = await serve(stack, (request, response) => {
    const service = request.url?.split(/[/?]/)[1] as MockService;
    if (silent.has(service)) return;
    if (service === "webhook") request.on("data", (body: Buffer) => alerts.push(body.toString()));
    request.resume().on("end", () => response.writeHead(service === "bucket" ? 403 : 200).end());
  });
  const [http = 0, https = 0, api = 0, health = 0] = await freePorts(4);
  const renew = async (): Promise<void> => {
    const { certificatePem, keyPem } = await certificates.issue(["shop.test"]);
    writeFileSync(join(disk, "new.pem"), certificatePem + keyPem, { mode: 0o600 });
    renameSync(join(disk, "new.pem"), join(disk, "shop.pem"));
  };
  await renew();
  const config = join(disk, "patina.toml");
  writeFileSync(config, stringify(configOf({ http, https, api, health, mocks })));
  const command = [
    "sh",
    "-c",
    'exec "$@" 2>"$0"',
    log.path,
    process.execPath,
    join(ROOT, "cli/cli.ts"),
  ];
  const supervisor = startPatina(["run", "--config", config], { command, env: host.env });
  const logs = {
    options: { name: "edge" },
    get log() {
      return log.lines;
    },
  };
  openHosts.add(logs);
  stack.defer(async () => {
    host.setDisk("healthy");
    log.resume();
    await supervisor.end();
    openHosts.delete(logs);
  });
  const { call, put } = apiClientOf(api, join(disk, "patina.db"));
  const logged = (event: string) => log.lines.filter((line) => line["event"] === event);
  await until("the edge has started", () => logged("edge-ready").length > 0);
  await publishApp(put, app, config);
  await until(
    "the app is routed",
    async () => (await send(http, "/cached", { headers: HOST })).status === 200,
  );
  const resources = stack.move();
  const clients = clientsOf({ http, https, ca: certificates.authority });
  const metric = (series: string) => readMetric(health, series);
  const ports = { app, health, http };
  const parts = {
    host,
    log,
    disk,
    config,
    silent,
    alerts,
    supervisor,
    ports,
    renew,
    call,
    put,
    logged,
    metric,
  };
  return { ...parts, ...clients, close: () => resources.disposeAsync() };
}

function apiClientOf(port: number, databaseFile: string) {
  const call = (method: string, path: string, body?: unknown) => {
    const authorization = `Bearer ${generatedToken(databaseFile)}`;
    const headers = { authorization, "content-type": "application/json" };
    const content = body === undefined ? {} : { body: JSON.stringify(body) };
    return send(port, `/v1/${path}`, { method, headers, ...content });
  };
  return { call, put: (path: string, document: object) => call("PUT", path, document) };
}

async function publishApp(
  put: (path: string, document: object) => Promise<{ status: number }>,
  port: number,
  config: string,
): Promise<void> {
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  const documents = {
    "apps/shop": { name: "shop" },
    "machines/shop-1": { app: "shop", region: "local", state: "started", services },
  };
  for (const [path, document] of Object.entries(documents))
    expect(await put(path, document)).toMatchObject({ status: 200 });
  const settings = ["apps", "set", "shop", "cache=true", "compression=true", "--config", config];
  expect(await callPatina(settings)).toMatchObject({ code: 0 });
  expect(await put("hostnames/shop.test", { app: "shop", service: "web" })).toMatchObject({
    status: 200,
  });
}

function clientsOf({ http, https, ca }: { http: number; https: number; ca: string }) {
  const open = async (
    path: string,
    { isTls = false, encoding = "identity" } = {},
  ): Promise<IncomingMessage> => {
    const headers = { ...HOST, "accept-encoding": encoding };
    const options = {
      host: "127.0.0.1",
      path,
      headers,
      agent: false,
      signal: path === "/stream" ? undefined : AbortSignal.timeout(LIMIT_MS),
    };
    const request = isTls
      ? httpsGet({ ...options, port: https, ca })
      : httpGet({ ...options, port: http });
    const [response] = (await once(request, "response")) as [IncomingMessage];
    expect(response.statusCode).toBe(200);
    return response;
  };
  return {
    open,
    /** Sends each kind of request on a new connection, and returns the certificate's serial number. */
    async visit(): Promise<string> {
      const secure = await open("/large", { isTls: true, encoding: "gzip" });
      const { serialNumber } = (secure.socket as TLSSocket).getPeerCertificate();
      expect(gunzipSync(await buffer(secure)).toString() === LARGE).toBe(true);
      const cached = await open("/cached");
      expect((await buffer(cached)).toString()).toBe("cached");
      expect(cached.headers["cache-status"]).toContain("hit");
      return serialNumber;
    },
  };
}

/** The stall budgets are shorter than the faults, but long enough for a loaded computer. */
function configOf(ports: Readonly<Record<"http" | "https" | "api" | "health" | "mocks", number>>) {
  const at = (port: number): string => `127.0.0.1:${port}`;
  const mocks = `http://mocks.sick.test:${ports.mocks}`;
  const tls = {
    addr: at(ports.https),
    certificates: [{ cert_file: "shop.pem", key_file: "shop.pem" }],
  };
  const s3 = { endpoint: mocks, access_key_id: "test", secret_access_key: "test" };
  const patience = {
    connect_timeout_ms: 30_000,
    connect_total_timeout_ms: 60_000,
    overload: { loop_delay_ms: 0 },
  };
  return {
    db: { path: "patina.db", transaction_ms: 4_000 },
    api: { addr: at(ports.api) },
    proxy: {
      http: at(ports.http),
      threads: 2,
      tls,
      access_log: "access.log",
      drain_timeout_ms: 1_000,
      ...patience,
    },
    telemetry: { prometheus: { addr: at(ports.health) } },
    watchdog: {
      steady_ms: 4_000,
      apply_ms: 4_000,
      store_ms: 3_000,
      boot_ms: 60_000,
      standby_ms: 1_000,
    },
    alerts: { webhook: `${mocks}/webhook`, timeout_ms: 2_000, attempts_max: 1, repeat_ms: 1_000 },
    tracing: { endpoint: mocks, batch_delay_ms: 200, timeout_ms: 1_000, export_timeout_ms: 1_000 },
    checkpoints: { target: "s3://bucket/edge", every_secs: 5, timeout_secs: 1, boot: false, s3 },
    usage: { save_interval_ms: 1_000 },
  };
}

const serveApp: RequestListener = (request, response) => {
  response.setHeader("content-type", "text/plain");
  if (request.url === "/cached")
    return void response.setHeader("cache-control", "max-age=86400").end("cached");
  if (request.url === "/large") return void response.end(LARGE);
  const timer = setInterval(() => response.write("tick\n"), 100);
  response.on("close", () => clearInterval(timer));
};

async function serve(stack: AsyncDisposableStack, listener: RequestListener): Promise<number> {
  const server = createServer({ keepAliveTimeout: 0 }, listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => server.close().closeAllConnections());
  return (server.address() as AddressInfo).port;
}

/** Returns the sum of the samples whose line starts with `series`. */
async function readMetric(port: number, series: string): Promise<number> {
  const samples = (await get(port, "/metrics")).text
    .split("\n")
    .filter((line) => line.startsWith(series));
  return samples.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}

const HOST = { host: "shop.test" };
/** Large enough to be compressed on libuv's pool. */
const LARGE = Array.from({ length: 50_000 }, (_, at) => `line ${at}\n`).join("");
