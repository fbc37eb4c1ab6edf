/** Serves `docs/examples/homelab.yaml` on a host from `patina init`, with Pebble and BIND. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import type { IncomingMessage, RequestListener } from "node:http";
import { createServer, get } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text as readText } from "node:stream/consumers";
import type { TLSSocket } from "node:tls";
import { parse, stringify } from "smol-toml";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { setKey } from "#cli/config/config-file.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { startBind } from "#proxy/control/certificates/acme/dns/bind-fixture.ts";
import { startPebble } from "#proxy/control/certificates/acme/pebble-fixture.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";
import { startHost, writeSites } from "./sites-fixture.ts";

const SITES = readFileSync(join(ROOT, "docs/examples/homelab.yaml"), "utf8");
const CADDYFILE = readFileSync(join(ROOT, "docs/examples/Caddyfile"), "utf8");

const stack = new TestStack();
let platform: Platform;
let httpsPort: number;
let publicRoot: string;

test("the example's sites file has at most 1.25 times the lines of its Caddyfile", () => {
  const countLines = (text: string): number => text.match(/^\s*[^#\s]/gm)?.length ?? 0;
  expect(countLines(SITES)).toBeLessThanOrEqual(1.25 * countLines(CADDYFILE));
});

describe("with Pebble and BIND", { ...needs("pebble", "bind"), timeout: 180_000 }, () => {
  beforeAll(startEdge, 120_000);
  afterAll(() => stack.close(), 120_000);

  test("a path reaches its own backend, and all other paths reach the site's", async () => {
    await served("shop.example.com");
    await until(
      "the path is served",
      async () => (await ask("shop.example.com", "/api")).status === 200,
    );
    for (const path of ["/", "/apiary", "/cart", "/a", "/b", "/c", "/api", "/api/users"]) {
      const { text } = await ask("shop.example.com", path);
      expect([path, text]).toEqual([path, /^\/api\b/.test(path) ? "api" : "shop"]);
    }
  });

  test("a wildcard gets its certificate by DNS-01", async () => {
    expect(await served("any.apps.example.com")).toMatchObject({
      text: "apps",
      names: "DNS:*.apps.example.com",
    });
  });

  test("forward auth covers only its path", async () => {
    expect((await served("wiki.example.com")).text).toBe("wiki");
    await until(
      "the check works",
      async () => (await ask("wiki.example.com", "/admin")).status === 401,
    );
    for (const path of ["/admin/users", "/Admin", "/a/../admin", "/%61dmin"])
      expect([path, (await ask("wiki.example.com", path)).status]).toEqual([path, 401]);
    const signedIn = await ask("wiki.example.com", "/admin", { headers: { cookie: "ada" } });
    expect(signedIn.text).toBe("wiki for ada");
  });

  test("a private name gets an internal certificate, and its self-signed backend is verified", async () => {
    const printRoot = () => platform.run("first", "certs", "root");
    await until("the internal CA exists", async () => (await printRoot()).code === 0);
    const ca = (await printRoot()).stdout;
    expect((await served("nas.lan", ca)).text).toBe("nas");
    // This replaces the CA file, but the backend keeps its certificate.
    createSelfSigned();
    const isRejected = async () => (await ask("nas.lan", "/", { ca })).status >= 502;
    await until("the backend is rejected", isRejected);
  });

  test("a backend's address comes from the environment", async () => {
    expect(await served("git.example.com")).toMatchObject({
      text: "git",
      headers: { "x-frame-options": "DENY" },
    });
  });
});

async function startEdge(): Promise<void> {
  [httpsPort = 0] = await freePorts(1);
  const flags = [...(await freePortFlags()), `--set=proxy.tls.addr=127.0.0.1:${httpsPort}`];
  platform = await Platform.create(...flags, "--set=proxy.tls.redirect_http=public");
  stack.defer(() => platform[Symbol.asyncDispose]());
  await platform.stopSigner("first");
  const bind = await startBind({ "example.com": ["* A 127.0.0.1", "*.apps A 127.0.0.1"] });
  stack.defer(() => bind.stop());
  const httpPort = splitHostPort(platform.config("first").proxy.http).port;
  const pebble = await startPebble({ httpPort, tlsPort: httpsPort }, { dnsServer: bind.address });
  stack.defer(() => pebble.stop());
  publicRoot = pebble.root;

  const file = platform.path("first", "../patina.toml");
  const config = parse(readFileSync(file, "utf8"));
  const providers = [{ ...bind.provider, zones: ["apps.example.com"] }];
  // Pebble can deadlock during three concurrent orders.
  const acme = { ...pebble.config, dns_providers: providers, orders_max: 2 };
  for (const [key, value] of Object.entries(acme)) setKey(config, ["acme", key], value);
  setKey(config, ["sources", "files", "env"], ["GIT_BACKEND"]);
  writeFileSync(file, stringify(config));

  const nas = createServer(createSelfSigned(), backend("nas")).listen(0, "127.0.0.1");
  stack.defer(() => nas.close().closeAllConnections());
  await once(nas, "listening");
  writeSites(platform, ["first", "homelab.yaml"], SITES, {
    3000: await stack.http(backend("shop")),
    3001: await stack.http(backend("apps")),
    3002: await stack.http(backend("wiki")),
    4000: await stack.http(backend("api")),
    5001: (nas.address() as AddressInfo).port,
    9091: await stack.http(({ headers: { cookie } }, response) =>
      response.writeHead(cookie ? 200 : 401, { "remote-user": cookie ?? "" }).end(),
    ),
  });
  await startHost(platform, ["first", "run"], (edge) => stack.defer(() => edge.end()), {
    GIT_BACKEND: `localhost:${await stack.http(backend("git"))}`,
  });
}

function backend(name: string): RequestListener {
  return ({ headers: { "remote-user": user } }, response) =>
    response.end(user === undefined ? name : `${name} for ${String(user)}`);
}

/** Writes a new certificate to the site's CA file, and returns it with its key. */
function createSelfSigned(): { cert: string; key: string } {
  const [cert, key] = ["../sites/nas.pem", "nas.key"];
  const flags = "-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=nas -addext";
  const files = ["-out", platform.path("first", cert), "-keyout", platform.path("first", key)];
  execFileSync("openssl", ["req", ...flags.split(" "), "subjectAltName=DNS:localhost", ...files], {
    stdio: "ignore",
  });
  return { cert: platform.read("first", cert), key: platform.read("first", key) };
}

/** Waits until a hostname has a certificate from `ca` and its backend responds. */
async function served(host: string, ca = publicRoot) {
  await until(`${host} is served`, async () => (await ask(host, "/", { ca })).status === 200);
  return await ask(host, "/", { ca });
}

async function ask(host: string, path: string, { ca = publicRoot, headers = {} } = {}) {
  const target = { host: "127.0.0.1", port: httpsPort, servername: host, path };
  const request = get({ ...target, ca, agent: false, headers: { host, ...headers } });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  const names = (response.socket as TLSSocket).getPeerX509Certificate()?.subjectAltName;
  const { statusCode: status = 0 } = response;
  return { status, headers: response.headers, names, text: await readText(response) };
}
