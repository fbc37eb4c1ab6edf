/** Uses nginx as an HTTP/2 upstream that closes its connections early or allows few streams. */
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, type TestContext } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { BODY, startEchoApp } from "./echo-app.ts";
import { useEdge } from "./edge.ts";
import { runH2load } from "./h2load.ts";
import { need, startServer } from "./peers.ts";

const REQUESTS = 2_000;

const edge = useEdge();

describe.for([
  "keepalive_requests 1000",
  "keepalive_requests 100",
  "http2_max_concurrent_streams 4",
  "http2_max_concurrent_streams 4; keepalive_requests 100",
])("nginx with %s", (directives) => {
  test.for([
    { protocol: "h2c", bytes: 1_000 },
    { protocol: "h2c", bytes: 30_000 },
    { protocol: "h2", bytes: 30_000 },
  ] as const)(
    "processes each POST of $bytes bytes exactly once over $protocol",
    async ({ protocol, bytes }, context) => {
      const h2load = [need("h2load", context), `-n${REQUESTS}`, "-c4", "-m10"];
      const countProcessed = await routeToNginx(context, protocol, directives);
      const counts = await runH2load([...h2load, edge.url("/echo")], BODY.subarray(0, bytes));
      expect(counts).toEqual({ succeeded: REQUESTS, serverErrors: 0, bodyBytes: REQUESTS * bytes });
      await until("nginx logs every request", () => countProcessed() >= REQUESTS);
      expect(countProcessed()).toBe(REQUESTS);
    },
  );
});

/** Puts nginx between the edge and the echo app. Returns a function that counts the requests in its log. */
async function routeToNginx(
  context: TestContext,
  protocol: "h2" | "h2c",
  directives: string,
): Promise<() => number> {
  const nginx = need("nginx", context);
  const app = await startEchoApp();
  const prefix = mkdtempSync(join(tmpdir(), "patina-nginx-"));
  onTestFinished(() => rmSync(prefix, { recursive: true, force: true }));
  // When root starts nginx, its worker runs as another user.
  chmodSync(prefix, 0o711);
  const tempPaths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (kind) => `${kind}_temp_path ${kind};`,
  );
  const port = await startServer((free) => {
    const config = `
      daemon off;
      pid nginx.pid;
      events {}
      http {
        ${tempPaths.join(" ")}
        access_log access.log;
        client_body_buffer_size 64k;
        upstream app { server 127.0.0.1:${app.port}; keepalive 64; }
        server {
          listen 127.0.0.1:${free} ${protocol === "h2" ? "ssl" : ""} http2;
          ssl_certificate ${edge.tls.certFile};
          ssl_certificate_key ${edge.tls.keyFile};
          ${directives};
          location / { proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection ""; }
        }
      }`;
    writeFileSync(join(prefix, "nginx.conf"), config);
    return [nginx, "-p", prefix, "-c", "nginx.conf", "-e", "stderr"];
  });
  await edge.routeTo({ port, protocol });
  return () => readFileSync(join(prefix, "access.log"), "utf8").split("POST /echo").length - 1;
}
