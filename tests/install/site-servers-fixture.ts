/**
 * A program that runs Pebble and the three backends of `docs/examples/sites.yaml` in a sandbox. Its argument
 * is the root directory of the host, and `TMPDIR` must be that host's /tmp. Its last line of output has the
 * `[acme]` keys that select Pebble, as arguments for `--set`.
 */
import { once } from "node:events";
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { createSecureContext } from "node:tls";
import { startPebble } from "#proxy/control/certificates/acme/pebble-fixture.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";

const root = process.argv[2]!;
const pebble = await startPebble({ httpPort: 80, tlsPort: 443 });
const certificates = await TestCertificates.create();
const { certificatePem: cert, keyPem: key } = await certificates.issue(["origin.example.net"]);
const context = createSecureContext({ cert, key });
mkdirSync(`${root}/run/patina-apps`, { recursive: true });
appendFileSync(`${root}/etc/hosts`, "127.0.0.1 localhost origin.example.net\n");
writeFileSync(`${root}/tmp/origin-ca.pem`, certificates.authority);
writeFileSync(`${root}/tmp/pebble-root.pem`, pebble.root);
writeFileSync(`${root}/tmp/pebble-ca.pem`, readFileSync(String(pebble.config["ca_file"])));

const servers = [
  http.createServer((_request, response) => response.end("shop")).listen(3000, "127.0.0.1"),
  http
    .createServer((_request, response) => response.end("admin"))
    .listen({ path: `${root}/run/patina-apps/admin.sock`, writableAll: true }),
  // Like a hosted origin, this one requires both SNI and its own name in `Host`.
  https
    .createServer({ SNICallback: (_name, done) => done(null, context) }, ({ headers }, response) =>
      response.writeHead(headers.host === "origin.example.net:9443" ? 200 : 421).end("docs"),
    )
    .listen(9443, "127.0.0.1"),
];
await Promise.all(servers.map((server) => once(server, "listening")));

const { directory, eab, profile } = pebble.config;
// Pebble can deadlock during concurrent orders.
const keys = { directory, eab, profile, ca_file: "/tmp/pebble-ca.pem", orders_max: 1 };
const flags = Object.entries(keys).map(
  ([name, value]) => `'acme.${name}=${JSON.stringify(value)}'`,
);
process.stdout.write(`--set ${flags.join(" ")}\n`);
