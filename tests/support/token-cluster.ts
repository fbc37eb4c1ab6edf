/** Runs a cluster from `patina init` and `patina join`, with the default config and a cluster admin token. */
import { splitHostPort } from "#base/net/host-port.ts";
import { tryParseJson } from "#base/text/json.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { freePortFlags, Platform } from "./enrollment-fixture.ts";
import { startPatina, type PatinaProcess } from "./process-fixture.ts";
import { send, until, type TestResponse } from "./request-fixture.ts";

interface CallOptions {
  /** The default is the host's admin token. */
  readonly token?: string | undefined;
  readonly body?: unknown;
}

export class TokenCluster implements AsyncDisposable {
  readonly platform: Platform;
  /** The secret of the cluster admin token `platform`. */
  admin = "";
  readonly #running = new Map<string, PatinaProcess>();
  readonly #workers: readonly string[];

  private constructor(platform: Platform, workers: readonly string[]) {
    this.#workers = workers;
    this.platform = platform;
  }

  /** Starts the signer, which is the edge `first`, and the other hosts. Resolves when all accept `admin`. */
  static async start({
    edges = [],
    workers = [],
  }: { edges?: readonly string[]; workers?: readonly string[] } = {}): Promise<TokenCluster> {
    const platform = await Platform.create("--role=edge", ...(await freePortFlags()));
    const cluster = new TokenCluster(platform, workers);
    try {
      await platform.stopSigner("first");
      await cluster.start("first");
      cluster.admin = await cluster.createToken({ name: "platform", scope: "admin" });
      for (const name of edges) await platform.addOnFreePorts(name, "--role=edge");
      for (const name of workers) await platform.addOnFreePorts(name, "--role=worker");
      await cluster.start(...edges, ...workers);
      for (const name of [...edges, ...workers])
        await cluster.untilStatus(name, cluster.admin, 200);
      return cluster;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Starts hosts that have joined, and waits until their APIs respond. */
  async start(...hosts: string[]): Promise<void> {
    for (const host of hosts) {
      const verb = this.#workers.includes(host) ? "agent" : "run";
      const args = [verb, "--config", this.platform.path(host, "../patina.toml")];
      this.#running.set(host, startPatina(args, { env: TOLERANT_CONFIG }));
    }
    for (const host of hosts) {
      await until(`${host} has started`, () => {
        if (this.process(host).hasEnded) throw new Error(this.process(host).output.stderr);
        return this.process(host).output.stderr.includes("replica-started");
      });
    }
  }

  async stop(...hosts: string[]): Promise<void> {
    await Promise.all(hosts.map((host) => this.process(host).end()));
  }

  /** Returns the host's latest process. */
  process(host: string): PatinaProcess {
    return this.#running.get(host)!;
  }

  apiPort(host: string): number {
    return splitHostPort([this.platform.config(host).api.addr].flat()[0]!).port;
  }

  /** Sends a request such as `PUT /v1/apps/shop`. */
  async call(
    host: string,
    line: string,
    { token = this.platform.adminToken(host), body }: CallOptions = {},
    // oxlint-disable-next-line typescript/no-explicit-any -- each route has its own response
  ): Promise<TestResponse & { readonly json: any }> {
    const [method = "", path = ""] = line.split(" ");
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const json = body === undefined ? {} : { body: JSON.stringify(body) };
    const response = await send(this.apiPort(host), path, { method, headers, ...json });
    return { ...response, json: tryParseJson(response.text) };
  }

  /** Creates a cluster token on the signer, and returns its secret. */
  async createToken(fields: object): Promise<string> {
    const body = { ...fields, cluster: true };
    let response = { status: 503, text: "" };
    await until("the signer has synced", async () => {
      response = await this.call("first", "POST /v1/tokens", { body });
      return response.status !== 503;
    });
    if (response.status !== 200) throw new Error(`cannot create the token: ${response.text}`);
    return (JSON.parse(response.text) as { token: string }).token;
  }

  /** Waits until a host responds to a token with this status. A revocation can abort an attempt. */
  async untilStatus(host: string, token: string, status: number): Promise<void> {
    await until(`${host} responds to the token with ${status}`, () =>
      this.call(host, "GET /v1/whoami", { token }).then(
        (response) => response.status === status,
        () => false,
      ),
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop(...this.#running.keys());
    await this.platform[Symbol.asyncDispose]();
  }
}
