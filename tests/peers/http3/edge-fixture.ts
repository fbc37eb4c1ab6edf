/** A real edge with HTTP/3 and its supervisor, in front of a machine that runs in the test's process. */
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import {
  type IncomingHttpHeaders,
  type IncomingMessage,
  type RequestListener,
  type ServerResponse,
  createServer,
} from "node:http";
import { get } from "node:https";
import type { AddressInfo } from "node:net";
import { stringify } from "smol-toml";
import { expect } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type HostOptions, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";

interface Http3EdgeOptions extends Pick<HostOptions, "env" | "code" | "config"> {
  /** Keys that override the `[proxy]` section. */
  readonly proxy?: Readonly<Record<string, unknown>>;
  /** Certificates in addition to the default one. */
  readonly certificates?: readonly object[];
}

/**
 * The hostname `app.test` leads to the machine, which has these paths:
 *
 * - `/echo` responds with the request's body.
 * - `/slow` starts a response, which `finishSlowResponses` ends.
 * - `/alt-svc?VALUE` sends that `Alt-Svc` header.
 * - `/cached` may be cached.
 * - `/page` sends `page` as HTML.
 * - Any other path responds with `ok` after 5 ms, so that load leaves CPU time for the edge.
 */
export class Http3Edge implements AsyncDisposable {
  readonly host: TestHost;
  /** The TCP and UDP port of HTTPS. */
  readonly port: number;
  page = "";
  /** Handles the machine's requests. A test can replace it. */
  listener: RequestListener = (request, response) => this.#respond(request, response);
  readonly #cluster: Cluster;
  readonly #machine = createServer({ keepAliveTimeout: 0 }, (request, response) =>
    this.listener(request, response),
  );
  readonly #slow: ServerResponse[] = [];

  /** Writes the config, but does not start the edge. */
  static async create(given: Http3EdgeOptions = {}): Promise<Http3Edge> {
    const { proxy, config, certificates: added = [], ...host } = given;
    const [port = 0] = await freePorts(1);
    const certificates = [{ cert_file: "server.pem", key_file: "server.key" }, ...added];
    const section = {
      http3: true,
      tls: { addr: `127.0.0.1:${port}`, certificates },
      // High CPU load on the test host must not cause load shedding or timeouts.
      overload: { loop_delay_ms: 0 },
      connect_timeout_ms: 30_000,
      connect_total_timeout_ms: 30_000,
      drain_timeout_ms: 120_000,
      body_timeout_ms: 120_000,
      ...proxy,
    };
    const options = { ...host, config: { ...config, proxy: section } };
    return new Http3Edge(await Cluster.create([{ name: "edge", kind: "edge", ...options }]), port);
  }

  static async start(options: Http3EdgeOptions = {}): Promise<Http3Edge> {
    await using onFailure = new AsyncDisposableStack();
    const edge = onFailure.use(await Http3Edge.create(options));
    edge.host.start();
    await edge.publishMachine();
    onFailure.move();
    return edge;
  }

  private constructor(cluster: Cluster, port: number) {
    this.#cluster = cluster;
    this.host = cluster.host("edge");
    this.port = port;
  }

  /** Options for `Http3Client.connect`. */
  get target(): { readonly port: number; readonly serverName: string } {
    return { port: this.port, serverName: "app.test" };
  }

  get machinePort(): number {
    return (this.#machine.address() as AddressInfo).port;
  }

  /** Waits until the edge is ready, and then until it routes `app.test`. */
  async publishMachine(): Promise<void> {
    await once(this.#machine.listen(0, "127.0.0.1"), "listening");
    await this.host.ready();
    await this.publish("app.test");
  }

  /** Publishes an app for the machine. Its ID is the first label of the hostname. */
  async publish(hostname: string, settings: object = {}): Promise<void> {
    const [app = ""] = hostname.split(".");
    const services = [{ name: "web", address: `127.0.0.1:${this.machinePort}` }];
    await this.host.put(`/v1/apps/${app}`, { name: app, settings });
    await this.host.put(`/v1/machines/${app}`, { app, region: "test", state: "started", services });
    const { headers } = await this.host.api("PUT", `/v1/hostnames/${hostname}`, { app });
    const waited = await this.host.api(
      "GET",
      `/v1/wait?version=${String(headers["patina-version"])}`,
    );
    expect(waited).toMatchObject({ status: 200 });
  }

  /** Changes keys of `[proxy]`, and runs `patina upgrade`, which must succeed. */
  async upgrade(proxy: Readonly<Record<string, unknown>> = {}): Promise<void> {
    const config = this.host.config([]);
    config["proxy"] = { ...(config["proxy"] as object), ...proxy };
    writeFileSync(this.host.configFile, stringify(config));
    expect(await callPatina(["upgrade", "--config", this.host.configFile])).toMatchObject({
      code: 0,
    });
  }

  /** Returns the line about HTTP/3 that `patina status` prints. */
  async statusLine(): Promise<string | undefined> {
    const { stdout } = await callPatina(["status", "--config", this.host.configFile]);
    return /^http3 .*/im.exec(stdout)?.[0];
  }

  /** Sends an HTTPS request over TCP, and returns the response's status and headers. */
  async headOf(
    host: string,
    path = "/",
    localAddress = "127.0.0.1",
  ): Promise<IncomingHttpHeaders & { status: string }> {
    const ca = readFileSync(`${this.host.folder}/ca.pem`);
    const { port } = this;
    const options = {
      host: "127.0.0.1",
      port,
      localAddress,
      path,
      headers: { host },
      servername: "",
    };
    const [response] = (await once(get({ ...options, ca, agent: false }), "response")) as [
      IncomingMessage,
    ];
    response.resume();
    return { ...response.headers, status: String(response.statusCode) };
  }

  finishSlowResponses(): void {
    for (const response of this.#slow.splice(0)) response.end("and ended");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#machine.close().closeAllConnections();
    // A drain would wait for the acknowledgements of clients that a test has killed. A second signal ends it.
    const impatience = setInterval(() => this.host.signal("SIGTERM"), 1000);
    await this.#cluster.close();
    clearInterval(impatience);
  }

  #respond(request: IncomingMessage, response: ServerResponse): void {
    const [path, query = ""] = (request.url ?? "").split("?");
    if (path === "/echo") request.pipe(response);
    else if (path === "/slow") {
      response.write("begun ");
      this.#slow.push(response);
    } else if (path === "/finish") {
      this.finishSlowResponses();
      response.end();
    } else if (path === "/alt-svc") response.setHeader("alt-svc", decodeURIComponent(query)).end();
    else if (path === "/cached")
      response.setHeader("cache-control", "public, max-age=600").end(String(Math.random()));
    else if (path === "/page") response.setHeader("content-type", "text/html").end(this.page);
    else setTimeout(() => response.end("ok"), 5);
  }
}
