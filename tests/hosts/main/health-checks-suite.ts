/**
 * Tests an agent's health checks against real servers, and that an edge receives the results.
 * Nothing else writes during these tests, so the worker host's version number counts the agent's
 * writes.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import * as http2 from "node:http2";
import * as net from "node:net";
import { join } from "node:path";
import { afterEach, beforeAll, describe, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";

let worker: TestHost;
let edge: TestHost;
const closers: (() => void)[] = [];
const published: string[] = [];

/** Declares the tests, which need a running cluster. One of them restarts `worker`. */
export function describeHealthChecks(
  hostsOf: () => { readonly worker: TestHost; readonly edge: TestHost },
): void {
  describe("health checks", () => {
    beforeAll(() => void ({ worker, edge } = hostsOf()));
    afterEach(async () => {
      // Otherwise their checks would keep failing and cause writes during the next test.
      for (const id of published.splice(0)) await worker.api("DELETE", `/v1/machines/${id}`);
      for (const close of closers.splice(0)) close();
    });

    test("a machine whose HTTP check returns 500 gets no requests, and each status change writes one version", async () => {
      const web = await startWeb();
      await worker.put("/v1/apps/web", {});
      await worker.put("/v1/hostnames/web.test", { app: "web" });
      const check = { type: "http", path: "/health?deep", headers: { "x-probe": "yes" } };
      const document = machine("web", web.port, check);
      await publish("web", document);
      await edge.routes("web.test", "/");
      expect(web.asked[0]).toBe("GET /health?deep yes");

      const before = await versions();
      await web.answers(5);
      expect(await versions()).toBe(before);
      // Republishing the machine does not overwrite the status that the agent set.
      expect(await publish("web", document)).toMatchObject({ version: null });
      web.status = 500;
      await edge.refuses("web.test", 503);
      const failing = await worker.logged("check-failing");
      expect(failing).toMatchObject({ machine: "web", service: "main", check: "alive" });
      expect(failing["msg"]).toContain("status 500");
      await web.answers(5);
      expect(await versions()).toBe(before + 1);
      web.status = 302;
      await edge.routes("web.test", "/");
      expect(await versions()).toBe(before + 2);
    });

    test("a TCP check turns critical when its port closes, and an externally managed status is left alone", async () => {
      const server = net.createServer((socket) => socket.on("error", () => undefined).destroy());
      closers.push(() => server.close());
      const port = await listen(server);
      const document = machine("tcp", port, { type: "tcp" });
      document.checks.push({ name: "own", service: "main", status: "warning" });
      document.checks.push({ ...document.checks[0], name: "patient", grace_period: "1h" });
      await publish("tcp", document);
      await statusIs("tcp", { alive: "passing", own: "warning", patient: "passing" });
      server.close();
      await statusIs("tcp", { alive: "critical", own: "warning", patient: "passing" });
      server.listen(port, "127.0.0.1");
      await statusIs("tcp", { alive: "passing", own: "warning", patient: "passing" });
      const sql = "UPDATE checks SET status = 'critical' WHERE machine_id = 'tcp' AND name = 'own'";
      expect(await worker.api("POST", "/v1/transactions", [sql])).toMatchObject({ status: 200 });
      await statusIs("tcp", { alive: "passing", own: "critical", patient: "passing" });
    });

    test("hanging checks of one app do not block another app's, and are aborted when their machine is deleted", async () => {
      const open = new Set<net.Socket>();
      const hanging = net.createServer((socket) => {
        open.add(socket.resume());
        socket.on("error", () => undefined).on("close", () => open.delete(socket));
      });
      closers.push(() => hanging.close());
      const noisy = machine("noisy", await listen(hanging), { type: "http", timeout: "1h" });
      const checks = Array.from({ length: 300 }, (_, at) => ({
        ...noisy.checks[0],
        name: `c${at}`,
      }));
      await publish("noisy", { ...noisy, checks });
      await until("the noisy app has all the slots that it can get", () => open.size === 16 + 256);
      await publish("quiet", machine("quiet", (await startWeb()).port, { type: "http" }));
      await statusIs("quiet", { alive: "passing" });
      await worker.api("DELETE", "/v1/machines/noisy");
      await until("the hanging checks are closed", () => open.size === 0);
    });

    test("a gRPC check calls the health service, over TLS if the service uses TLS", async () => {
      const [plain, secure] = [await startGrpc(false), await startGrpc(true)];
      const check = { type: "grpc", grpc_service: "shop.Cart" };
      const document = machine("grpc", plain.port, check);
      document.services.push({
        name: "tls",
        address: `127.0.0.1:${secure.port}`,
        protocol: "https",
      });
      document.checks.push({ ...document.checks[0], name: "secure", service: "tls" });
      await publish("grpc", document);
      await statusIs("grpc", { alive: "passing", secure: "passing" });
      for (const { asked } of [plain, secure]) {
        expect(new Set(asked)).toEqual(new Set(["/grpc.health.v1.Health/Check shop.Cart"]));
      }
      plain.answer = "not serving";
      secure.answer = "error";
      await statusIs("grpc", { alive: "critical", secure: "critical" });
      plain.answer = "serving";
      secure.answer = "serving";
      await statusIs("grpc", { alive: "passing", secure: "passing" });
      plain.answer = "nothing";
      document.checks[0]!["timeout"] = "200ms";
      await publish("grpc", document);
      await statusIs("grpc", { alive: "critical", secure: "passing" });
    });

    test("a restarted agent resumes checks from the stored status without writing a version", async () => {
      const web = await startWeb();
      await publish("kept", machine("kept", web.port, { type: "http" }));
      await statusIs("kept", { alive: "passing" });
      const before = await versions();
      await worker.end();
      web.asked.length = 0;
      worker.start();
      await worker.ready();
      await web.answers(3);
      expect(await versions()).toBe(before);
      web.status = 503;
      await statusIs("kept", { alive: "critical" });
    });

    test("a stopped machine turns critical, and neither stopped nor deleted machines are checked", async () => {
      const stopped = await startWeb();
      const deleted = await startWeb();
      const other = await startWeb();
      const document = machine("stopped", stopped.port, { type: "http" });
      await publish("stopped", document);
      await publish("deleted", machine("deleted", deleted.port, { type: "http" }));
      await publish("other", machine("other", other.port, { type: "http" }));
      await statusIs("stopped", { alive: "passing" });
      await statusIs("deleted", { alive: "passing" });
      const statements = [
        "UPDATE machines SET state = 'stopped' WHERE id = 'stopped'",
        "DELETE FROM machines WHERE id = 'deleted'",
      ];
      expect(await worker.api("POST", "/v1/transactions", statements)).toMatchObject({
        status: 200,
      });
      await statusIs("stopped", { alive: "critical" });
      const counts = [stopped.asked.length, deleted.asked.length];
      await other.answers(10);
      expect([stopped.asked.length, deleted.asked.length]).toEqual(counts);
      await publish("stopped", document);
      await statusIs("stopped", { alive: "passing" });
      // Reinserting the same ID with SQL must not revive the deleted machine's checks.
      const again =
        "INSERT INTO machines (id, node_id, state) VALUES ('deleted', 'worker', 'started')";
      expect(await worker.api("POST", "/v1/transactions", [again])).toMatchObject({ status: 200 });
      await other.answers(10);
      expect(deleted.asked).toHaveLength(counts[1]!);
    });
  });
}

interface TestDocument {
  readonly services: { name: string; address: string; protocol: string }[];
  readonly checks: Record<string, unknown>[];
}

/** Returns a machine with one service and a check named `alive` that runs every 100 ms. */
function machine(app: string, port: number, check: object): TestDocument & { state: string } {
  const service = { name: "main", address: `127.0.0.1:${port}`, protocol: "http" };
  const times = { interval: "100ms", timeout: "30s", failure_threshold: 2, success_threshold: 2 };
  const alive = { name: "alive", service: "main", ...times, ...check };
  const document = { app, state: "started", services: [service], checks: [alive] };
  return document;
}

async function publish(id: string, document: object): Promise<{ version: unknown }> {
  published.push(id);
  return await worker.put(`/v1/machines/${id}`, document);
}

/** Returns the number of versions that the worker host has written. */
async function versions(): Promise<number> {
  const { actor, heads } = await worker.status();
  return heads[actor] ?? 0;
}

/** Waits until the edge has these statuses for a machine's checks. */
async function statusIs(id: string, statuses: Readonly<Record<string, string>>): Promise<void> {
  let last = "";
  await until(`the checks of ${id} are ${JSON.stringify(statuses)}`, async () => {
    const { text } = await edge.api("GET", `/v1/machines/${id}`);
    const { checks = [] } = JSON.parse(text) as { checks?: { name: string; status: string }[] };
    last = JSON.stringify(Object.fromEntries(checks.map(({ name, status }) => [name, status])));
    return last === JSON.stringify(statuses);
  });
}

async function listen(server: net.Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as net.AddressInfo).port;
}

/** Starts an HTTP server that responds with the request path and records health check requests. */
async function startWeb() {
  const asked: string[] = [];
  const web = { status: 200, asked, port: 0, answers };
  const server = createServer((request, response) => {
    const isCheck = request.headers["user-agent"] === "Patina-Check";
    if (isCheck)
      asked.push(`${request.method} ${request.url} ${String(request.headers["x-probe"])}`);
    response.writeHead(isCheck ? web.status : 200).end(request.url);
    server.emit("answered");
  });
  closers.push(() => server.close().closeAllConnections());
  web.port = await listen(server);
  return web;

  /** Waits for `count` more health check requests. */
  async function answers(count: number): Promise<void> {
    const wanted = asked.length + count;
    while (asked.length < wanted) await once(server, "answered");
  }
}

/** Starts a server that implements the standard gRPC health service. */
async function startGrpc(isTls: boolean) {
  const asked: string[] = [];
  const health = { answer: "serving", asked, port: 0 };
  const read = (name: string): Buffer => readFileSync(join(worker.folder, name));
  const server = isTls
    ? http2.createSecureServer({ cert: read("server.pem"), key: read("server.key") })
    : http2.createServer();
  const sessions = new Set<http2.ServerHttp2Session>();
  server.on("session", (session) => {
    sessions.add(session);
    session.on("close", () => sessions.delete(session));
  });
  server.on("stream", (stream: http2.ServerHttp2Stream, headers: http2.IncomingHttpHeaders) => {
    stream.on("error", () => undefined);
    let body = Buffer.alloc(0);
    stream.on("data", (chunk: Buffer) => (body = Buffer.concat([body, chunk])));
    stream.on("end", () => {
      // The service name follows the 5-byte gRPC prefix, the field tag and the field length.
      asked.push(`${headers[":path"]} ${body.subarray(7).toString()}`);
      const head = { ":status": 200, "content-type": "application/grpc" };
      if (health.answer === "nothing") return;
      if (health.answer === "error") {
        stream.respond({ ...head, "grpc-status": "12" }, { endStream: true });
        return;
      }
      stream.respond(head, { waitForTrailers: true });
      stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
      stream.end(Buffer.from([0, 0, 0, 0, 2, 0x08, health.answer === "serving" ? 1 : 2]));
    });
  });
  closers.push(() => {
    for (const session of sessions) session.destroy();
    server.close();
  });
  health.port = await listen(server as unknown as net.Server);
  return health;
}
