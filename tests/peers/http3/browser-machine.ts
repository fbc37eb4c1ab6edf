/** The machine of the browser scenarios. It delays some responses until `release` is called. */
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { join } from "node:path";

export class BrowserMachine {
  /** The HTTP versions with which clients have sent the requests of the app `site`. */
  readonly versions = new Set<string>();
  /** The HTTP versions of the large uploads that get an early response. */
  readonly earlyVersions = new Set<string>();
  /** Number of requests for each path. */
  readonly counts = new Map<string, number>();
  readonly #events = new Map<string, PromiseWithResolvers<void>>();

  release(): void {
    this.#event("release").resolve();
  }

  async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { host = "", origin = "*", via = "" } = request.headers;
    const [path = ""] = (request.url ?? "").replace(/^\/open/, "").split("?");
    const [, kind = "", name = ""] = path.split("/");
    this.counts.set(path, (this.counts.get(path) ?? 0) + 1);
    if (host.startsWith("site")) this.versions.add(via.slice(0, 3));
    if (kind === "early") this.earlyVersions.add(via.slice(0, 3));
    response.setHeader("cache-control", "no-store");
    response.setHeader("access-control-allow-origin", origin);
    response.setHeader("access-control-allow-credentials", "true");
    response.setHeader("content-type", TYPES[kind] ?? "text/plain");
    if (kind === "aborted") {
      return void response.write("x".repeat(5_000), () => request.socket.destroy());
    }
    if (kind === "endless") return void response.write("begun");
    if (["held", "early", "unread"].includes(kind)) this.#event(name).resolve();
    if (kind === "download") response.write(Buffer.alloc(20e6));
    if (kind === "events") response.write("data: first\n\n");
    if (["held", "early", "download", "events"].includes(kind))
      await this.#event("release").promise;
    if (kind === "await") await this.#event(name).promise;
    if (kind === "unread") return;
    if (kind === "early") response.writeHead(Number(name)).end(`request ${this.counts.get(path)}`);
    else if (name === "rejected" && kind === "held") response.writeHead(403).end("no");
    else if (kind === "held") {
      let length = 0;
      request.on("data", (chunk: Buffer) => (length += chunk.length));
      request.on("end", () => response.end(String(length)));
    } else if (kind === "verify") {
      const isKnown = String(request.headers["x-forwarded-uri"]).endsWith("?ticket");
      response.writeHead(isKnown ? 200 : 403, { "remote-user": "alice" }).end();
    } else response.end(bodyOf(kind, request));
  }

  #event(name: string): PromiseWithResolvers<void> {
    return this.#events.getOrInsertComputed(name, () => Promise.withResolvers());
  }
}

function bodyOf(kind: string, { headers }: IncomingMessage): string | Buffer {
  switch (kind) {
    case "page":
      return `<!doctype html><link rel="icon" href="data:,"><script type="module">${SCRIPT}</script>`;
    case "image":
      return `<svg xmlns="http://www.w3.org/2000/svg" width="8" height="8"/>`;
    case "file":
      return Buffer.alloc(5e6);
    case "events":
      return "data: second\n\n";
    case "framing":
      return headers["transfer-encoding"] ?? "none";
    case "version":
      return (headers.via ?? "").slice(0, 3);
    case "app":
      return /^[a-z]+/.exec(headers.host ?? "")?.[0] ?? "";
    case "identity":
      return "client-cert" in headers ? "certificate" : String(headers["remote-user"] ?? "-");
    default:
      return "";
  }
}

const SCRIPT = readFileSync(join(import.meta.dirname, "browser-page.js"), "utf8");
const TYPES: Readonly<Record<string, string>> = {
  page: "text/html",
  image: "image/svg+xml",
  events: "text/event-stream",
  endless: "text/event-stream",
  download: "application/octet-stream",
  file: "application/octet-stream",
};
