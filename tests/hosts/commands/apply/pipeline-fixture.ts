/** Runs `patina apply` against a cluster of the edge `first` and the worker host `worker-1`, as a CI runner would. */
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { splitHostPort } from "#base/net/host-port.ts";
import { callPatina, type CommandOutcome } from "../../../support/command-fixture.ts";
import { send, until } from "../../../support/request-fixture.ts";
import { TokenCluster } from "../../../support/token-cluster.ts";

export interface RunOptions {
  /** The default is the cluster's admin token. */
  readonly token?: string;
  /** The port of the API, which defaults to that of `first`. */
  readonly port?: number;
  readonly flags?: readonly string[];
}

export interface Applied extends CommandOutcome {
  /** Each change as `ACTION KIND ID`, in order. */
  readonly changes: string[];
  readonly kept: string[];
  readonly error: string | undefined;
}

export class Pipeline implements AsyncDisposable {
  readonly cluster: TokenCluster;
  readonly directory = mkdtempSync(join(tmpdir(), "patina-pipeline-"));
  readonly #servers: Server[] = [];
  #fileCount = 0;

  private constructor(cluster: TokenCluster) {
    this.cluster = cluster;
  }

  static async start(): Promise<Pipeline> {
    const pipeline = new Pipeline(await TokenCluster.start({ workers: ["worker-1"] }));
    await pipeline.untilConnected();
    return pipeline;
  }

  async untilConnected(): Promise<void> {
    for (const [host, other] of [
      ["first", "worker-1"],
      ["worker-1", "first"],
    ] as const) {
      await until(`${host} reaches ${other}`, async () => {
        const options = { token: this.cluster.admin, body: {} };
        const reply = await this.cluster.call(host, `POST /v1/lookups?node=${other}`, options);
        return reply.json.node === other;
      });
    }
  }

  /** Sends a request to `first` with the cluster's admin token, and returns the response's JSON. */
  async call(line: string, body?: unknown, token = this.cluster.admin) {
    return (await this.cluster.call("first", line, { token, body })).json;
  }

  async exists(path: string): Promise<boolean> {
    return (await this.call(`GET /v1/${path}`)).code !== "API_NOT_FOUND";
  }

  /** Creates a cluster token for an app, which may use all loopback ports of `worker-1`. */
  async createAppToken(app: string, fields: object = {}): Promise<string> {
    const token = await this.cluster.createToken({
      name: `${app}-ci`,
      scope: "app",
      app,
      hostnames: [`${app}.test`, `*.${app}.test`],
      networks: ["127.0.0.1"],
      loopback_ports: ["1024-65535"],
      hosts: ["worker-1"],
      ...fields,
    });
    for (const host of ["first", "worker-1"]) await this.cluster.untilStatus(host, token, 200);
    return token;
  }

  /** Runs the command for a path, or for a new file with these objects. */
  run(objects: object | string, options: RunOptions = {}): Promise<CommandOutcome> {
    const {
      token = this.cluster.admin,
      port = this.cluster.apiPort("first"),
      flags = [],
    } = options;
    const file = join(this.directory, `${(this.#fileCount += 1)}.json`);
    if (typeof objects === "object") writeFileSync(file, JSON.stringify(objects));
    const path = typeof objects === "object" ? file : objects;
    return callPatina([
      "apply",
      path,
      "--api-addr",
      `127.0.0.1:${port}`,
      "--token",
      token,
      ...flags,
    ]);
  }

  /** Like `run`, with `--json`. */
  async apply(objects: object | string, options: RunOptions = {}): Promise<Applied> {
    const outcome = await this.run(objects, {
      ...options,
      flags: ["--json", ...(options.flags ?? [])],
    });
    const { changes, kept, error } = JSON.parse(outcome.stdout) as {
      changes: Record<"action" | "kind" | "id", string>[];
      kept: Record<"id" | "reason", string>[];
      error?: string;
    };
    return {
      ...outcome,
      changes: changes.map(({ action, kind, id }) => `${action} ${kind} ${id}`),
      kept: kept.map(({ id, reason }) => `${id}: ${reason}`),
      error,
    };
  }

  /** Returns every row that names one of a test's objects, on both hosts. Waits until the hosts agree. */
  async rowsOf(name: string): Promise<string> {
    const sql = [
      "SELECT id || name || coalesce(settings, '') || updated_at AS line FROM apps",
      "SELECT hostname || app_id || updated_at FROM hostnames",
      "SELECT id || app_id || updated_at FROM machines",
      "SELECT machine_id || address || updated_at FROM services",
    ].join(" UNION ALL ");
    const body = [`SELECT line FROM (${sql}) WHERE instr(line, ?) ORDER BY line`, [name]];
    const read = async (host: string): Promise<string> => {
      const { status, text } = await this.cluster.call(host, "POST /v1/queries", { body });
      if (status !== 200) throw new Error(text);
      return text.replace(/{"eoq".*/s, "");
    };
    let rows = "";
    await until(
      "the hosts agree",
      async () => (rows = await read("first")) === (await read("worker-1")),
    );
    return rows;
  }

  async visit(hostname: string): Promise<string> {
    const { port } = splitHostPort(
      String([this.cluster.platform.config("first").proxy.http].flat()[0]),
    );
    const { status, text } = await send(port, "/", { headers: { host: hostname } });
    return status === 200 ? text : String(status);
  }

  /** Starts a backend that responds with `text`, and returns its address. */
  async startBackend(text: string): Promise<string> {
    return `127.0.0.1:${await this.#listen((_request, response) => response.end(text))}`;
  }

  /** Returns a loopback address at which connections are reset. */
  async startDeadBackend(): Promise<string> {
    return `127.0.0.1:${await this.#listen(({ socket }) => socket.destroy())}`;
  }

  /** Starts a proxy for the API of `first`. It drops the requests for which `admit` returns false. */
  startApiProxy(admit: (line: string) => boolean): Promise<number> {
    return this.#listen((incoming, response) => {
      const { method, url: path, headers } = incoming;
      if (!admit(`${method} ${path}`)) return void response.destroy();
      const port = this.cluster.apiPort("first");
      const outgoing = request({ host: "127.0.0.1", port, method, path, headers }, (reply) =>
        reply.pipe(response.writeHead(reply.statusCode!, reply.headers)),
      );
      incoming.pipe(outgoing.on("error", () => response.destroy()));
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const server of this.#servers) server.close().closeAllConnections();
    await this.cluster[Symbol.asyncDispose]();
    rmSync(this.directory, { recursive: true });
  }

  async #listen(listener: RequestListener): Promise<number> {
    const server = createServer(listener);
    this.#servers.push(server);
    await once(server.listen(0, "127.0.0.1"), "listening");
    return (server.address() as AddressInfo).port;
  }
}
