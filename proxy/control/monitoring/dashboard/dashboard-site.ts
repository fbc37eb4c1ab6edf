/**
 * Serves the dashboard to a site, on a Unix socket. The socket exists only while this edge's own files declare
 * such a site, so a replicated row cannot open it. It passes on only the routes that the page uses.
 */
import { once } from "node:events";
import { chmod, rename, rm } from "node:fs/promises";
import type { IncomingMessage, RequestListener, Server, ServerResponse } from "node:http";
import { dirname, join } from "node:path";
import { normaliseHost } from "#base/net/host-port.ts";
import { http } from "#base/net/node-http.ts";
import { dashboardSocketOf } from "#model/rows/dashboard-address.ts";

export class DashboardSite {
  readonly #path: string;
  readonly #serveApi: RequestListener;
  #hostnames: ReadonlySet<string> = new Set();
  #server: Server | null = null;

  /** `serveApi` must require a token. */
  constructor(stateFolder: string, serveApi: RequestListener) {
    this.#path = dashboardSocketOf(stateFolder);
    this.#serveApi = serveApi;
  }

  /** Opens or closes the socket. Calls must not overlap. */
  async setHostnames(hostnames: ReadonlySet<string>): Promise<void> {
    this.#hostnames = hostnames;
    if (hostnames.size > 0) this.#server ??= await this.#listen();
    else if (this.#server !== null) {
      this.stop();
      await rm(this.#path, { force: true });
    }
  }

  /** Leaves the socket's file in place, because it may already belong to the next process. */
  stop(): void {
    this.#server?.close().closeAllConnections();
    this.#server = null;
  }

  async #listen(): Promise<Server> {
    const server = http.createServer((request, response) => this.#serve(request, response));
    server.maxConnections = CONNECTIONS_MAX;
    // Node deletes the path that it has bound when the server closes.
    const bound = join(dirname(this.#path), `${process.pid}.sock`);
    try {
      await rm(bound, { force: true });
      await once(server.listen(bound), "listening");
      await chmod(bound, 0o600);
      await rename(bound, this.#path);
      return server;
    } catch (error) {
      server.close();
      throw error;
    }
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    const { url = "", method, headers } = request;
    const respond = (status: number, text: string, more = {}): void =>
      void response.writeHead(status, { "content-type": "text/plain", ...more }).end(text);
    if (!this.#hostnames.has(normaliseHost(headers.host ?? "")))
      return respond(421, "This edge's files do not publish the dashboard under this hostname.\n");
    if (headers["x-forwarded-proto"] !== "https")
      return respond(403, "The dashboard is served only over HTTPS.\n");
    // The API parses the target in the same way, so that both see the same path.
    const path = URL.parse(url, "http://localhost")?.pathname ?? "";
    if (path === "/") return respond(302, "", { location: "./dashboard/" });
    if (!ROUTES.test(`${method} ${path}`))
      return respond(404, "The dashboard does not use this route.\n");
    this.#serveApi(request, response);
  }
}

const ROUTES = new RegExp(
  `^(?:${[
    "(?:GET|HEAD) /dashboard(?:/.*)?",
    "GET /v1/(?:whoami|fleet|search|explain|history|stalls|quarantine|requests)",
    "GET /v1/requests/[^/]+",
    "GET /v1/apps/[^/]+/(?:detail|machines|traffic)",
    "POST /v1/quarantine/[^/]+/release",
  ].join("|")})$`,
);
/** Keeps the public from using up the descriptors of the replica. The edge reuses its connections. */
const CONNECTIONS_MAX = 256;
