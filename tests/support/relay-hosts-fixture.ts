/** Runs an edge and further hosts with the relay as real processes, and the apps and clients around them. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, get, type IncomingMessage, type ServerResponse } from "node:http";
import { type AddressInfo, connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { freePortFlags, Platform } from "./enrollment-fixture.ts";
import { type PatinaProcess, startPatina, type StartOptions } from "./process-fixture.ts";
import { send, until } from "./request-fixture.ts";

/** A response that stays open until the test ends it. */
export interface OpenStream {
  /** Makes the app send the rest. Resolves with the body, or with "cut" after a reset. */
  finish(): Promise<string>;
  /** Resolves like `finish`, without the app doing anything. */
  readonly ended: Promise<string>;
}

export class RelayHosts {
  readonly platform: Platform;
  readonly #running = new Map<string, PatinaProcess>();
  readonly #held: ServerResponse[] = [];
  readonly #edgePort: number;

  private constructor(platform: Platform) {
    this.platform = platform;
    this.#edgePort = splitHostPort(platform.config("first").proxy.http).port;
  }

  /** Starts the edge `first`, and joins one host for each role, which is also its name and that of its app. */
  static async create(...roles: ("worker" | "restricted" | "outbound")[]): Promise<RelayHosts> {
    const common = [
      `--set=relay.port=${(await freePorts(1))[0]}`,
      // An upgrade from an earlier release needs a decision about the API, and those releases know only this key.
      "--set=api.authz.bearer-token=token-of-the-relay-hosts",
    ];
    const flags = ["--set=relay.mode=on", ...common, ...(await freePortFlags())];
    const hosts = new RelayHosts(await Platform.createPlain(...flags));
    const { platform } = hosts;
    await platform.stopSigner("first");
    await hosts.start("first");
    for (const role of roles) {
      const terms = role === "outbound" ? ["--outbound-only", `--app=${role}`] : [`--role=${role}`];
      const token = await platform.token(...terms, `--name=${role}`);
      await platform.succeed(role, "join", token, ...common, ...(await freePortFlags()));
      if (role === "restricted")
        await platform.succeed("first", "grants", "set", `--host=${role}`, `--app=${role}`);
    }
    return hosts;
  }

  async start(host: string, options: StartOptions = {}): Promise<void> {
    const command = this.platform.config(host).signer ? "run" : "agent";
    const patina = startPatina([command, "--config", this.configFile(host)], {
      ...options,
      env: { ...TOLERANT_CONFIG, ...options.env },
    });
    this.#running.set(host, patina);
    await until(
      `${host} is ready`,
      () => patina.hasEnded || this.count(host, "edge-ready") > 0,
      WAIT_MS,
    );
    expect(patina.output.stderr).toContain("edge-ready");
  }

  configFile(host: string): string {
    return this.platform.path(host, "../patina.toml");
  }

  supervisor(host: string): PatinaProcess {
    return this.#running.get(host)!;
  }

  /** Returns the PIDs of a host's agents or relays, the oldest first. */
  pidsOf(host: string, entry: "edge-main" | "relay-main"): number[] {
    const { pid } = this.supervisor(host).child;
    const children = readProc(`${pid}/task/${pid}/children`).match(/\d+/g) ?? [];
    return children.filter((child) => readProc(`${child}/cmdline`).includes(entry)).map(Number);
  }

  /** Returns how often a host has logged an event. */
  count(host: string, event: string): number {
    return this.supervisor(host).output.stderr.split(`"event":"${event}"`).length - 1;
  }

  /** Starts the app of a host, publishes it with a health check, and waits until the edge serves it. */
  async serve(host: string): Promise<void> {
    const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
      if (request.url === "/") return void request.resume().on("end", () => response.end("ok"));
      if (request.url === "/download") response.setHeader("content-length", "start end".length);
      if (request.url === "/events") response.setHeader("content-type", "text/event-stream");
      response.write("start");
      this.#held.push(response);
    });
    server.on("upgrade", (_request, socket: Socket) => {
      socket.on("error", () => socket.destroy());
      socket.write(`HTTP/1.1 101 Switching Protocols\r\n${UPGRADE_HEADERS}\r\n`);
      socket.pipe(socket);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => server.close().closeAllConnections());
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    await this.put("first", `hostnames/${host}.test`, { app: host });
    await this.put(host, `machines/${host}`, {
      app: host,
      state: "started",
      services: [{ name: "web", address }],
      checks: [{ name: "up", service: "web", type: "http" }],
    });
    await until(`${host} is served`, async () => (await this.request(host)) === "ok", WAIT_MS);
  }

  /** Sends a POST, which an edge cannot retry once it has been sent. Returns the body. */
  async request(host: string): Promise<string> {
    const options = { method: "POST", body: "{}", headers: { host: `${host}.test` } };
    return (await send(this.#edgePort, "/", options)).text;
  }

  /** Sends requests until the returned function is called, which returns the distinct responses. */
  startTraffic(host: string): () => Promise<string[]> {
    const stopping = new AbortController();
    const responses = new Set<string>();
    const clients = Array.from({ length: 3 }, async () => {
      for (; !stopping.signal.aborted; await sleep(20)) responses.add(await this.request(host));
    });
    const stop = async (): Promise<string[]> => {
      stopping.abort();
      await Promise.all(clients);
      return [...responses];
    };
    onTestFinished(async () => void (await stop()));
    return stop;
  }

  /** Opens a response that has a Content-Length if it is a download. Its complete body is "start end". */
  async open(host: string, path: "/download" | "/chunked" | "/events"): Promise<OpenStream> {
    const headers = { host: `${host}.test` };
    const request = get({ host: "127.0.0.1", port: this.#edgePort, path, headers, agent: false });
    onTestFinished(() => void request.destroy());
    const [response] = (await once(request, "response")) as [IncomingMessage];
    expect(response.statusCode).toBe(200);
    // A reset is reported to the request as well as to the response, where `ended` handles it.
    request.on("error", () => undefined);
    const held = this.#held.pop()!;
    const ended = response.toArray().then(
      (chunks) => chunks.join(""),
      () => "cut",
    );
    const finish = (): Promise<string> => {
      held.end(" end");
      return ended;
    };
    return { ended, finish };
  }

  /** Opens a WebSocket. `isEchoed` sends an empty frame, and returns whether the app returns it. */
  async openWebSocket(host: string): Promise<{ isEchoed(): Promise<boolean>; close(): void }> {
    const client = connect(this.#edgePort, "127.0.0.1");
    onTestFinished(() => void client.destroy());
    client.write(`GET / HTTP/1.1\r\nHost: ${host}.test\r\n${UPGRADE_HEADERS}\r\n`);
    const chunks = client[Symbol.asyncIterator]();
    expect(String((await chunks.next()).value)).toMatch(/^HTTP\/1.1 101/);
    const isEchoed = async (): Promise<boolean> => {
      const frame = Buffer.of(0x81, 0x80, 0, 0, 0, 0);
      client.write(frame);
      return frame.equals((await chunks.next()).value ?? Buffer.of());
    };
    return { isEchoed, close: () => void client.destroy() };
  }

  async close(): Promise<void> {
    for (const host of this.#running.values()) await host.end();
    await this.platform[Symbol.asyncDispose]();
  }

  async put(host: string, path: string, document: object): Promise<void> {
    const { status, text } = await this.platform.callApi(host, "PUT", `/v1/${path}`, document);
    expect(status, text).toBe(200);
  }
}

/** Returns an empty string for a process that has exited. */
function readProc(path: string): string {
  try {
    return readFileSync(`/proc/${path}`, "utf8");
  } catch (error) {
    if (["ENOENT", "ESRCH"].includes((error as NodeJS.ErrnoException).code ?? "")) return "";
    throw error;
  }
}

export const WAIT_MS = 60_000;
const UPGRADE_HEADERS = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
