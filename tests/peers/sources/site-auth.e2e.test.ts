/**
 * Serves the recipes of the forward auth guide from a worker host's sites, through its relay. oauth2-proxy is
 * the real program, with a local provider. Authelia and Authentik are replaced by a server with their paths.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import type { PatinaProcess } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";
import { startHost, writeSites } from "./sites-fixture.ts";

const stack = new TestStack();
const running: PatinaProcess[] = [];
let platform: Platform;
/** The port of a backend that responds with the request's headers. */
let backend: number;

beforeAll(async () => {
  backend = await stack.http(({ headers }, response) => response.end(JSON.stringify(headers)));
  platform = await Platform.createPlain("--set=relay.mode=on", ...(await freePortFlags()));
  await platform.stopSigner("first");
  await startHost(platform, ["first", "run"], (patina) => running.push(patina));
  await platform.addOnFreePorts("worker");
  const sites = platform.path("worker", "../sites");
  mkdirSync(sites);
  writeSites(platform, ["worker", "none.yaml"], "sites: []");
  await startHost(platform, ["worker", "agent"], (patina) => running.push(patina), {
    PATINA__SOURCES__FILES__PATH: sites,
    PATINA__ROUTING__SOCKET_DIRECTORIES: JSON.stringify([sites]),
  });
}, 120_000);

afterAll(async () => {
  await Promise.all(running.map((host) => host.end()));
  await stack.close();
  await platform[Symbol.asyncDispose]();
}, 120_000);

test("the Authelia recipe redirects a visitor to the portal, and identifies a user", async () => {
  publishRecipe("Authelia", {
    9091: await stack.http(authServer("/api/authz/forward-auth", "remote-user")),
  });
  const denied = await askUntil(302, "wiki.example.com/page?id=7");
  expect(denied.headers.location).toBe("https://auth.test/?rd=http://wiki.example.com/page?id=7");
  expect((await askUntil(200, "auth.example.com/")).text).toBe("portal");
  const { text } = await askUntil(200, "wiki.example.com/", {
    cookie: "ada",
    "remote-user": "eve",
  });
  expect(JSON.parse(text)).toHaveProperty("remote-user", "ada");
}, 120_000);

test("the Authentik recipe leaves the outpost's paths open, and identifies a user", async () => {
  const outpost = authServer("/outpost.goauthentik.io/auth/caddy", "x-authentik-username");
  publishRecipe("Authentik", { 9000: await stack.http(outpost) });
  await askUntil(302, "tasks.example.com/");
  const callback = await askUntil(200, "tasks.example.com/outpost.goauthentik.io/callback");
  expect(callback.text).toBe("portal");
  const headers = { cookie: "ada", "x-authentik-groups": "forged" };
  const { text } = await askUntil(200, "tasks.example.com/", headers);
  expect(JSON.parse(text)).toHaveProperty("x-authentik-username", "ada");
  expect(text).not.toContain("forged");
}, 120_000);

test("an auth server on the worker host's Unix socket is relayed, and its outage closes only auth_paths", async () => {
  const socket = platform.path("worker", "../sites/.auth.sock");
  const server = createServer(authServer("/check", "remote-user")).listen(socket);
  stack.defer(() => void server.close());
  await once(server, "listening");
  // The check would exceed this limit if it counted as one of the site's requests.
  const limit = "rate_limits: {requests: 1, window_ms: 1h, by: app, path_prefix: /check}";
  const auth = `forward_auth: {address: 'unix:${socket}', path: /check}, auth_paths: /admin`;
  const site = `hostnames: socket.test, backends: ${backend}, ${auth}, ${limit}`;
  writeSites(platform, ["worker", "socket.yaml"], `sites: [{${site}}]`);
  await askUntil(302, "socket.test/admin");
  await askUntil(200, "socket.test/admin", { cookie: "ada" });
  server.close().closeAllConnections();
  const { headers } = await ask("socket.test/admin", { cookie: "ada" });
  expect(headers["patina-error"]).toMatch(/^AUTH_(?:UNAVAILABLE|TIMEOUT)$/);
  expect((await ask("socket.test/")).status).toBe(200);
}, 120_000);

test(
  "a user signs in through oauth2-proxy and returns to the page",
  { ...needs("oauth2-proxy"), timeout: 120_000 },
  async () => {
    const ports = {
      4180: await startOauth2Proxy(`http://127.0.0.1:${await stack.http(provider)}`),
    };
    publishRecipe("oauth2-proxy", ports);
    const host = "notes.example.com";
    const denied = await askUntil(302, `${host}/page?id=7`);
    const login = new URL(denied.headers.location ?? "").searchParams;
    expect(login.get("redirect_uri")).toBe(`http://${host}/oauth2/callback`);
    const query = new URLSearchParams({ code: "code", state: login.get("state") ?? "" });
    const callback = await askUntil(302, `${host}/oauth2/callback?${query.toString()}`, {
      cookie: /_oauth2_proxy_csrf=[^;]+/.exec(String(denied.headers["set-cookie"]))?.[0] ?? "",
    });
    expect(callback.headers.location).toBe("/page?id=7");

    const cookie = /_oauth2_proxy=[^;]+/.exec(String(callback.headers["set-cookie"]))?.[0] ?? "";
    const signedIn = { cookie, "x-auth-request-email": "forged" };
    const emailOf = async (): Promise<unknown> =>
      JSON.parse((await askUntil(200, `${host}/page?id=7`, signedIn)).text)["x-auth-request-email"];
    expect(await emailOf()).toBe("ada@example.com");
    publishRecipe("oauth2-proxy", ports, (text) => text.replace(":4180/", "$&oauth2/auth"));
    await askUntil(401, `${host}/`);
    expect(await emailOf()).toBe("ada@example.com");
  },
);

function publishRecipe(
  heading: string,
  ports: Record<number, number>,
  edit = (text: string) => text,
): void {
  const guide = readFileSync(join(ROOT, "docs/guides/forward-auth.md"), "utf8");
  const [, recipe = ""] =
    /```yaml\n([^]*?)```/.exec(guide.split(`### ${heading}\n`)[1] ?? "") ?? [];
  expect(recipe).toContain("forward_auth");
  writeSites(platform, ["worker", `${heading}.yaml`], edit(recipe), { 3000: backend, ...ports });
}

/** `url` has no scheme. */
function ask(url: string, headers: Record<string, string> = {}) {
  const { port } = splitHostPort(platform.config("first").proxy.http);
  const pathAt = url.indexOf("/");
  return send(port, url.slice(pathAt), { headers: { host: url.slice(0, pathAt), ...headers } });
}

/** Repeats a request while the site's objects are still replicating. */
async function askUntil(status: number, url: string, headers: Record<string, string> = {}) {
  let response = await ask(url, headers);
  await until(`${url} responds with ${status}`, async () => {
    if (response.status !== status) response = await ask(url, headers);
    return response.status === status;
  });
  return response;
}

/** Accepts any cookie as a user's name, and redirects other clients with the URL that they have requested. */
function authServer(checkPath: string, userHeader: string): RequestListener {
  return ({ url, headers }, response) => {
    if (url !== checkPath) return void response.end("portal");
    const [proto, host, uri] = ["proto", "host", "uri"].map((name) =>
      String(headers[`x-forwarded-${name}`]),
    );
    if (headers.cookie !== undefined) response.writeHead(200, { [userHeader]: headers.cookie });
    else response.writeHead(302, { location: `https://auth.test/?rd=${proto}://${host}${uri}` });
    response.end();
  };
}

/** Responds to both the token request and the request for the user's profile. */
const provider: RequestListener = (_request, response) => {
  response.setHeader("content-type", "application/json");
  response.end(JSON.stringify({ access_token: "token", email: "ada@example.com" }));
};

async function startOauth2Proxy(providerUrl: string): Promise<number> {
  const [port = 0] = await freePorts(1);
  const flags = [
    "--reverse-proxy --set-xauthrequest --upstream=static://202 --skip-provider-button",
    `--http-address=127.0.0.1:${port} --cookie-secure=false --cookie-secret=${"s".repeat(32)}`,
    "--provider=keycloak --client-id=id --client-secret=secret --email-domain=*",
    ...["login", "redeem", "profile", "validate"].map(
      (name) => `--${name}-url=${providerUrl}/${name}`,
    ),
  ];
  const child = spawn("oauth2-proxy", flags.join(" ").split(" "), { stdio: "ignore" });
  const exited = once(child, "exit");
  stack.defer(async () => {
    child.kill("SIGKILL");
    await exited;
  });
  const ping = async (): Promise<string> => (await fetch(`http://127.0.0.1:${port}/ping`)).text();
  await expect.poll(ping, { timeout: 20_000 }).toBe("OK");
  return port;
}
