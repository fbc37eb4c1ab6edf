/** Runs the same scenarios for each way to deploy, on a worker host with an edge. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, request, type ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

type Way = "--to" | "an edit" | "apply";

const directory = mkdtempSync(join(tmpdir(), "patina-handover-"));
let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;
let siteCount = 0;

beforeAll(async () => {
  const path = join(directory, "sites");
  mkdirSync(path);
  writeFileSync(join(path, "none.json"), '{"sites": []}');
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: { sources: { files: { path } } } },
    { name: "edge", kind: "edge", bootstrap: ["worker"] },
  ]);
  worker = cluster.host("worker");
  edge = cluster.host("edge");
  await cluster.start("worker", "edge");
  await until(
    "the worker host has the edge's row",
    async () => (await worker.api("GET", "/v1/nodes/edge")).status === 200,
  );
});

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

describe.each<Way>(["--to", "an edit", "apply"])("a deploy with %s", (way) => {
  test("sends no request to a backend that listens before it has started", async () => {
    const site = await Site.start(way);
    site.next.isStarted = false;
    const deploying = callPatina(site.change());
    await until("the new backend is probed repeatedly", () => site.next.dropped > 2);
    expect([await site.versions(), site.next.visits]).toEqual([["old"], 0]);
    site.next.isStarted = true;
    expect(await deploying).toMatchObject({ code: 0 });
    expect(await site.versions()).toEqual(["new"]);
  });

  test("fails after a crash during the drain, and only the old version serves until it is repeated", async () => {
    const site = await Site.start(way);
    const download = await site.open("/download");
    const deploying = callPatina(site.change());
    await site.untilDraining();
    site.next.close();
    expect(await deploying).toMatchObject({
      code: 12,
      stderr: expect.stringContaining("failed during the drain"),
    });
    await site.next.listen();
    await edge.routes(site.hostname, "old");
    await until(
      "the edge has withdrawn the new version",
      async () => (await site.versions()).join() === "old",
    );
    download.destroy();
    expect(await callPatina(site.change())).toMatchObject({ code: 0 });
    expect(await site.versions()).toEqual(["new"]);
  });

  test("sends no request to a version that responds with 500, unless the old one does too", async () => {
    const site = await Site.start(way);
    site.next.probeStatus = 500;
    await untilFailure(site.change("--timeout", "1s"), "status 500");
    expect([await site.versions(), site.next.visits]).toEqual([["old"], 0]);
    site.old.probeStatus = 503;
    expect(await callPatina(site.change())).toMatchObject({ code: 0 });
    expect(await site.versions()).toEqual(["new"]);
  });

  test("restores the old version after a restart during the drain and a crash", async () => {
    const site = await Site.start(way);
    await site.open("/download");
    const deploying = callPatina(site.change());
    await site.untilDraining();
    await worker.end();
    expect((await deploying).code).not.toBe(0);
    site.next.close();
    await cluster.start("worker");
    await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
  });

  test("keeps the old backend in service while an edge lags, and fails with that edge's name", async () => {
    const site = await Site.start(way);
    const database = new Database(edge.databaseFile);
    onTestFinished(() => void database.close());
    database.exec("BEGIN IMMEDIATE");
    await until("the deploy times out on the edge", async () => {
      const { code, stderr } = await callPatina(site.change("--timeout", "2s"));
      expect(code).toBe(12);
      return /has not reached every edge: .*\bedge\b/.test(stderr);
    });
    expect([await site.isDraining(), await site.versions()]).toEqual([false, ["old"]]);
    const readStatus = async () =>
      (await callPatina(["status", "--config", worker.configFile])).stdout;
    if (way === "an edit") await expect.poll(readStatus, POLL).toMatch(/every\s+edge:\s+on\s+edge/);
    database.exec("ROLLBACK");
    expect(await callPatina(site.change())).toMatchObject({ code: 0 });
    expect(await site.versions()).toEqual(["new"]);
  });

  test("leaves the old version in service if the command is killed before the new one is ready", async () => {
    const site = await Site.start(way);
    site.next.isStarted = false;
    const command = spawn(join(import.meta.dirname, "../../../bin/patina"), site.change(), {
      stdio: "ignore",
      detached: true,
    });
    await until("the new backend is probed", () => site.next.dropped > 0);
    process.kill(-command.pid!, "SIGKILL");
    // An edit stays in effect without its command.
    await expect.poll(() => site.machines(), POLL).toHaveLength(way === "an edit" ? 2 : 1);
    expect([await site.versions(), site.next.visits]).toEqual([["old"], 0]);
  });

  test("fails while a download is open, and can then be rolled back", async () => {
    const site = await Site.start(way);
    await site.open("/download");
    expect(await callPatina(site.change("--drain-timeout", "1s"))).toMatchObject({
      code: 12,
      stderr: expect.stringContaining(`${site.old.port} is not drained`),
    });
    expect(await site.versions()).toEqual(["new"]);
    expect(await callPatina(site.command(site.old.port))).toMatchObject({ code: 0 });
    expect([await site.versions(), (await site.machines()).length]).toEqual([["old"], 1]);
  });

  test("keeps the old machine after the drain until the new version responds again", async () => {
    const site = await Site.start(way);
    const download = await site.open("/download");
    const deploying = callPatina(site.change());
    await site.untilDraining();
    site.next.isHanging = true;
    download.destroy();
    await until("a probe has timed out", () => site.next.dropped > 1);
    expect(await site.isDraining()).toBe(true);
    site.next.isHanging = false;
    expect(await deploying).toMatchObject({ code: 0 });
  });

  test("restores the old version when it is repeated after a drain timeout and a crash", async () => {
    const site = await Site.start(way);
    await site.open("/download");
    expect(await callPatina(site.change("--drain-timeout", "1s"))).toMatchObject({ code: 12 });
    site.next.close();
    // The host rolls an edit back by itself, and the command then tries it again.
    const flags = way === "an edit" ? ["--timeout", "2s"] : [];
    expect(await callPatina(site.change(...flags))).toMatchObject({ code: 12 });
    await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
    expect(await site.machines()).toHaveLength(way === "an edit" ? 2 : 1);
  });

  test("succeeds if only a WebSocket and an event stream remain, and counts them", async () => {
    const site = await Site.start(way);
    await site.open("/events");
    await site.open("/", { connection: "upgrade", upgrade: "websocket" });
    const { code, stdout, stderr } = await callPatina(site.change("--drain-timeout", "1s"));
    expect([code, stdout + stderr]).toEqual([0, expect.stringMatching(/event streams .*: 2\n/)]);
    expect([await site.versions(), (await site.machines()).length]).toEqual([["new"], 1]);
  });
});

describe.each<Way>(["an edit", "apply"])("a change of a site with %s", (way) => {
  test("restores all services if one crashes while another drains", async () => {
    const site = await Site.start(way);
    const [oldApi, newApi] = [new Backend("old api"), new Backend("new api")];
    for (const backend of [oldApi, newApi]) await backend.listen();
    const pathsOf = ({ port }: Backend) => ({ paths: { "/api": `127.0.0.1:${port}` } });
    const readApi = async () => (await edge.request(site.hostname, "/api")).text;
    expect(await callPatina(site.command(site.old.port, pathsOf(oldApi)))).toMatchObject({
      code: 0,
    });
    await expect.poll(readApi, POLL).toBe("old api");
    await site.open("/download");
    const deploying = callPatina(site.command(site.next.port, pathsOf(newApi)));
    await site.untilDraining();
    await expect.poll(readApi, POLL).toBe("new api");
    newApi.close();
    expect((await deploying).stderr).toContain("failed during the drain");
    await expect.poll(readApi, POLL).toBe("old api");
    await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
  });

  test("moves a hostname to another app only when that app's backend responds", async () => {
    const site = await Site.start(way);
    site.next.isStarted = false;
    const deploying = callPatina(site.command(site.next.port, { app: `${site.app}-renamed` }));
    await until("the new backend is probed repeatedly", () => site.next.dropped > 8);
    expect([await site.versions(), site.next.visits]).toEqual([["old"], 0]);
    site.next.isStarted = true;
    expect(await deploying).toMatchObject({ code: 0 });
    expect(await site.versions()).toEqual(["new"]);
  });

  test("returns to the old backend if the new one crashes after a change of the first hostname", async () => {
    const site = await Site.start(way);
    const renamed = `new.${site.hostname}`;
    const download = await site.open("/download");
    const change = () =>
      site.command(site.next.port, { app: renamed, hostnames: [renamed, site.hostname] });
    const deploying = callPatina(change());
    await expect.poll(() => site.versions(), POLL).toEqual(["new"]);
    site.next.close();
    expect(await deploying).toMatchObject({ code: 12 });
    await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
    expect((await edge.request(renamed, "/")).text).toBe("old");
    download.destroy();
    await site.next.listen();
    expect(await callPatina(change())).toMatchObject({ code: 0 });
    expect([await site.versions(), (await site.machines(renamed)).length]).toEqual([["new"], 1]);
  });

  test("waits for the old backend's requests after a change of the first hostname", async () => {
    const site = await Site.start(way);
    const download = await site.open("/download");
    const app = `new.${site.hostname}`;
    const change = () => site.command(site.next.port, { app, hostnames: [app, site.hostname] });
    expect(await callPatina([...change(), "--drain-timeout", "1s"])).toMatchObject({
      code: 12,
      stderr: expect.stringContaining(`${site.old.port} is not drained`),
    });
    download.destroy();
    expect(await callPatina(change())).toMatchObject({ code: 0 });
    expect([await site.machines(), (await site.machines(app)).length]).toEqual([[], 1]);
  });

  test("fails if it replaces an access rule, and its backend is dead", async () => {
    const site = await Site.start(way);
    const change = (port: number, other: string) =>
      site.command(port, { ip_allow: ["127.0.0.0/8", other] });
    const readApp = async () => (await worker.api("GET", `/v1/apps/${site.app}`)).text;
    expect(await callPatina(change(site.old.port, "10.0.0.0/8"))).toMatchObject({ code: 0 });
    const before = [await readApp(), await site.machines()];
    site.next.close();
    const command = change(site.next.port, "192.0.2.0/24");
    await untilFailure([...command, "--timeout", "1s"], "ECONNREFUSED");
    // A watched file's new rule cannot wait, and the old backend must not serve under it.
    if (way === "apply") expect([await readApp(), await site.machines()]).toEqual(before);
    expect((await site.versions()).includes("old")).toBe(way === "apply");
    await site.next.listen();
    site.next.probeStatus = 501;
    expect(await callPatina(command)).toMatchObject({ code: 0 });
    expect([await readApp(), await site.machines()]).toMatchObject([
      expect.stringContaining("192.0.2.0"),
      [{}],
    ]);
    await edge.routes(site.hostname, "new");
  });
});

test("apply returns a hostname to its earlier app if that app keeps another, and the new backend crashes", async () => {
  const site = await Site.start("apply");
  const hostnames = [`kept.${site.hostname}`, site.hostname];
  expect(await callPatina(site.command(site.old.port, { hostnames }))).toMatchObject({ code: 0 });
  const readApp = async () => (await worker.api("GET", `/v1/hostnames/${site.hostname}`)).text;
  const command = site.command(site.next.port, { app: `${site.app}-renamed` });
  site.next.onProbe = async () => {
    if ((await readApp()).includes("renamed")) site.next.close();
  };
  await untilFailure([...command, "--timeout", "3s"], `leads to the app ${site.app} again`);
  await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
});

test("deploy --to-version sets the machine's version, unless a split names it or the old one", async () => {
  const site = await Site.start("--to");
  expect(await callPatina(site.change("--version", "v2"))).toMatchObject({
    stderr: expect.stringContaining("--to-version"),
  });
  expect(await callPatina(site.change("--to-version", "v2"))).toMatchObject({ code: 0 });
  expect(await callPatina(site.command(site.old.port))).toMatchObject({ code: 0 });
  expect(await site.machines()).toMatchObject([{ version: "v2" }]);
  await worker.put(`/v1/apps/${site.app}`, { settings: { split: { to: [{ version: "v2" }] } } });
  expect(await callPatina(site.change("--to-version", "v3"))).toMatchObject({
    code: 12,
    stderr: expect.stringContaining("names the version v2"),
  });
});

test("a third edit that never starts does not prevent the rollback of the second", async () => {
  const site = await Site.start("an edit");
  await site.open("/download");
  site.change();
  await site.untilDraining();
  const third = new Backend("third");
  third.isStarted = false;
  await third.listen();
  site.command(third.port);
  await until("the third backend is probed", () => third.dropped > 0);
  expect(await site.versions()).toEqual(["new"]);
  site.next.close();
  await expect.poll(() => site.versions(), POLL).toEqual(["old"]);
});

test("a rollback restores only the version that was in service last", async () => {
  const site = await Site.start("--to");
  await site.open("/download");
  expect(await callPatina(site.change("--drain-timeout", "1s"))).toMatchObject({ code: 12 });
  const third = new Backend("third");
  await third.listen();
  const deploying = callPatina(site.command(third.port));
  await expect.poll(() => site.versions(), POLL).toEqual(["third"]);
  third.close();
  expect(await deploying).toMatchObject({ code: 12 });
  expect(await site.versions()).toEqual(["new"]);
});

test("apply warns about a backend that replaces none and is not running", async () => {
  const site = await Site.start("apply");
  expect(await callPatina(site.command(site.old.port))).toMatchObject({ code: 0, stderr: "" });
  site.old.close();
  expect(await callPatina(site.command(site.old.port))).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^warning: .*ECONNREFUSED/),
  });
});

test("deploy --json says whether the old process may be stopped, and why not", async () => {
  const site = await Site.start("--to");
  const download = await site.open("/download");
  const run = async (...flags: string[]) =>
    JSON.parse((await callPatina(site.change("--json", ...flags))).stdout) as unknown;
  expect(await run("--drain-timeout", "1s")).toMatchObject({
    may_stop_old: false,
    reason: expect.stringContaining("1 in flight"),
  });
  download.destroy();
  expect(await run()).toMatchObject({ may_stop_old: true, streams: 0 });
});

/** Repeats a failing command until it names the cause, because a short timeout can expire at an earlier step. */
function untilFailure(command: string[], cause: string): Promise<unknown> {
  return until(`the command fails with "${cause}"`, async () => {
    const { code, stderr } = await callPatina(command);
    expect(code).toBe(12);
    return stderr.includes(cause);
  });
}

class Site {
  readonly app = `site${(siteCount += 1)}`;
  readonly hostname = `${this.app}.test`;
  readonly old = new Backend("old");
  readonly next = new Backend("new");
  readonly #way: Way;

  private constructor(way: Way) {
    this.#way = way;
  }

  /** Starts both backends, and deploys the old one. */
  static async start(way: Way): Promise<Site> {
    const site = new Site(way);
    await site.old.listen();
    await site.next.listen();
    if (way === "--to") await worker.put(`/v1/hostnames/${site.hostname}`, { app: site.app });
    expect(await callPatina(site.command(site.old.port))).toMatchObject({ code: 0 });
    await edge.routes(site.hostname, "old");
    return site;
  }

  change(...flags: string[]): string[] {
    return [...this.command(this.next.port), ...flags];
  }

  /** Writes the site's file, if it has one, and returns the arguments that deploy the port. */
  command(port: number, fields: { app?: string; [name: string]: unknown } = {}): string[] {
    const { app = this.app } = fields;
    const hostnames = this.hostname;
    const config = ["--config", worker.configFile];
    if (this.#way === "--to") return ["deploy", app, "--to", `127.0.0.1:${port}`, ...config];
    const path = join(directory, this.#way === "apply" ? "" : "sites", `${this.app}.json`);
    writeFileSync(
      path,
      JSON.stringify({ sites: [{ hostnames, app, backends: `127.0.0.1:${port}`, ...fields }] }),
    );
    return this.#way === "apply" ? ["apply", path, ...config] : ["deploy", app, ...config];
  }

  /** Returns the distinct responses to enough requests to reach each backend in service. */
  async versions(): Promise<string[]> {
    const texts = new Set<string>();
    for (let count = 0; count < 20; count += 1)
      texts.add((await edge.request(this.hostname, "/visit")).text);
    return [...texts];
  }

  async machines(app = this.app): Promise<object[]> {
    const { text } = await worker.api("GET", `/v1/machines?app=${app}`);
    return (JSON.parse(text) as { machines: object[] }).machines;
  }

  async isDraining(): Promise<boolean> {
    return (await this.machines()).some((one) => "cordoned_at" in one);
  }

  untilDraining(): Promise<unknown> {
    return until("the drain starts", () => this.isDraining());
  }

  /** Opens a response or a tunnel that does not end. */
  async open(path: string, headers = {}): Promise<Socket> {
    const sent = request({
      host: edge.ip,
      port: edge.httpPort,
      path,
      agent: false,
      headers: { host: this.hostname, ...headers },
    }).end();
    const [response] = (await once(sent, "upgrade" in headers ? "upgrade" : "response")) as [
      IncomingMessage,
    ];
    for (const emitter of [response, response.socket]) emitter.on("error", () => undefined);
    onTestFinished(() => void response.socket?.destroy());
    return response.socket;
  }
}

class Backend {
  port = 0;
  /** While this is false, the server accepts connections and closes them without a response, as Gunicorn can. */
  isStarted = true;
  /** While this is true, the app's code does not respond, although Node still rejects invalid requests. */
  isHanging = false;
  /** The status of the responses to `OPTIONS`. */
  probeStatus = 200;
  /** Runs before the response to `OPTIONS`. */
  onProbe = (): Promise<void> => Promise.resolve();
  dropped = 0;
  visits = 0;
  readonly #sockets = new Set<Socket>();
  readonly #server = createServer();

  constructor(text: string) {
    this.#server.on("connection", (socket) => this.#sockets.add(socket));
    this.#server.on("upgrade", (_request, socket) => {
      socket.on("error", () => undefined);
      socket.write(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
      );
    });
    this.#server.on(
      "request",
      ({ method, url, socket }: IncomingMessage, response: ServerResponse) => {
        this.visits += Number(url === "/visit");
        this.dropped += Number(!this.isStarted || this.isHanging);
        if (this.isHanging) return;
        if (!this.isStarted) socket.destroy();
        else if (method === "OPTIONS")
          void this.onProbe().then(() => response.writeHead(this.probeStatus).end());
        else if (url === "/events")
          response.writeHead(200, { "content-type": "text/event-stream" }).write(":\n\n");
        else if (url === "/download") response.write(text);
        else response.end(text);
      },
    );
    onTestFinished(() => this.close());
  }

  async listen(): Promise<void> {
    this.port ||= (await freePorts(1))[0] ?? 0;
    await once(this.#server.listen(this.port, "127.0.0.1"), "listening");
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}

const POLL = { timeout: 60_000, interval: 100 };
