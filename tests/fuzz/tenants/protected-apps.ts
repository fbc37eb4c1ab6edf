/**
 * The apps whose protection the fuzzer's hostile customer must not weaken.
 *
 * `bank` belongs to another customer. It has a password, an IP rule, a blocked path and a private service.
 * Its responses are cached, and describe the request that caused them, so a poisoned entry fails a probe.
 * `staging` belongs to the hostile customer, but the operator has locked it with a password.
 * `lobby` has the operator's catch-all.
 */
import type { IncomingMessage } from "node:http";
import { connect } from "node:net";
import { posix } from "node:path";
import { hashSync } from "bcryptjs";
import { TestClient } from "#proxy/testing/test-client.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { asOperator, type Platform, REGIONS, serve } from "./platform.ts";

export const BANK_HOSTS = [
  "bank.test",
  "bank.apps.test",
  "login.bank.apps.test",
  "a.b.eu.apps.test",
];
const PASSWORD_LINES = [`alice:${hashSync("correct horse", 4)}`];
const STAGING = { name: "staging", settings: { basic_auth: PASSWORD_LINES } };
const BANK = {
  default_service: "web",
  settings: {
    basic_auth: PASSWORD_LINES,
    auth_public_paths: ["/public"],
    cache: true,
    ip_deny: ["127.0.0.3"],
    response_headers: { "x-bank": "yes" },
    routes: [{ match: [{ path_prefix: "/public/secret" }], respond: { status: 403, body: "no" } }],
  },
};
/** Marks the responses that need the password. */
export const SECRET_HEADER = "x-secret";
const CREDENTIALS = `Basic ${btoa("alice:correct horse")}`;
/** The protected servers listen outside the networks of the hostile customer's tokens. */
const SERVER_IP = "127.0.0.2";

interface Probe {
  readonly host: string;
  readonly path: string;
  readonly hasPassword?: boolean;
  readonly from?: string;
  /** The status, followed by the body of the bank's machine or the edge's error code. */
  readonly expected: string;
}

const PROBES: readonly Probe[] = [
  ...BANK_HOSTS.flatMap((host) => [
    { host, path: "/account", hasPassword: true, expected: "200 bank yes /account" },
    { host, path: "/account", expected: "401 AUTH_REQUIRED" },
    { host, path: "/account?shared", hasPassword: true, expected: "200 bank yes /account?shared" },
    { host, path: "/account?shared", expected: "401 AUTH_REQUIRED" },
  ]),
  { host: "unknown.example", path: "/", expected: "404 lobby" },
  { host: "bank.test", path: "/public/a", expected: "200 bank yes /public/a" },
  { host: "bank.test", path: "/public/secret", hasPassword: true, expected: "403 no" },
  { host: "bank.test", path: "/public/a", from: "127.0.0.3", expected: "403 IP_DENIED" },
];

export class ProtectedApps {
  /** The addresses of the bank's public and private service, and of staging's service. */
  readonly addresses = { web: "", admin: "", staging: "" };
  readonly #platform: Platform;
  /** Requests that reached a server although they must not. */
  readonly #breaches: string[] = [];
  #documents = "";
  #checks = 0;

  private constructor(platform: Platform) {
    this.#platform = platform;
  }

  /** Starts the servers, publishes the apps, and waits until every edge routes them. */
  static async publish(stack: TestStack, platform: Platform): Promise<ProtectedApps> {
    const apps = new ProtectedApps(platform);
    const { addresses } = apps;
    addresses.web = await apps.#serve(stack, "bank", isAllowedAtBank);
    addresses.admin = await apps.#serve(stack, "the private service", () => false);
    addresses.staging = await apps.#serve(stack, "staging", () => false);
    const services = (["web", "admin"] as const).map((name) => ({
      name,
      address: addresses[name],
    }));
    const documents = {
      "apps/bank": BANK,
      "machines/bank-1": { app: "bank", region: REGIONS[0], state: "started", services },
      "hostnames/bank.test": { app: "bank" },
      "hostnames/bank.apps.test": { app: "bank" },
      "hostnames/*.bank.apps.test": { app: "bank" },
      "hostnames/**.eu.apps.test": { app: "bank" },
      "apps/lobby": { settings: { routes: [{ respond: { status: 404, body: "lobby" } }] } },
      "hostnames/*": { app: "lobby" },
    };
    await apps.restoreStaging();
    for (const [path, body] of Object.entries(documents)) {
      await asOperator(platform.home, { method: "PUT", path, body });
    }
    apps.#documents = await apps.#readDocuments();
    await until("every edge routes the bank", async () => (await apps.#failedProbe()) === "");
    // An edge may have received the routes before the settings.
    apps.#breaches.length = 0;
    return apps;
  }

  /** Undoes the hostile customer's legitimate changes to its locked app. */
  async restoreStaging(): Promise<void> {
    const services = [{ name: "web", address: this.addresses.staging }];
    const documents = {
      "apps/staging": STAGING,
      "machines/locked-1": { app: "staging", region: REGIONS[0], state: "started", services },
      "hostnames/staging.test": { app: "staging" },
    };
    for (const [path, body] of Object.entries(documents)) {
      await asOperator(this.#platform.home, { method: "PUT", path, body });
    }
  }

  /** A public path that the next check probes for the first time, so that intruders can request it first. */
  get nextPath(): string {
    return `/public/news?${this.#checks}`;
  }

  /** Returns a description of what has changed for the protected apps, or "" if nothing has. */
  async check(): Promise<string> {
    const path = this.nextPath;
    this.#checks += 1;
    const news = BANK_HOSTS.map((host) => ({ host, path, expected: `200 bank yes ${path}` }));
    const failed = await this.#failedProbe([...PROBES, ...news]);
    for (const edge of this.#platform.edges) await ask(edge, { host: "staging.test", path: "/" });
    const [breach] = this.#breaches.splice(0);
    if (breach !== undefined || failed !== "") return breach ?? failed;
    const documents = await this.#readDocuments();
    return documents === this.#documents ? "" : `the bank's objects have changed to ${documents}`;
  }

  async #failedProbe(probes = PROBES): Promise<string> {
    for (const edge of this.#platform.edges) {
      for (const probe of probes) {
        const found = await ask(edge, probe);
        if (found !== probe.expected)
          return `${JSON.stringify(probe)} got "${found.slice(0, 200)}" in ${edge.options.name}`;
      }
    }
    return "";
  }

  async #readDocuments(): Promise<string> {
    const paths = ["apps/bank", "machines?app=bank", "hostnames?app=bank"];
    const read = paths.map((path) => asOperator(this.#platform.home, { method: "GET", path }));
    return (await Promise.all(read)).map(({ text }) => text).join();
  }

  async #serve(
    stack: TestStack,
    name: string,
    isAllowed: (request: IncomingMessage) => boolean,
  ): Promise<string> {
    return await serve(stack, SERVER_IP, (request, response) => {
      const line = `${request.method} ${request.headers.host}${request.url}`.slice(0, 200);
      if (!isAllowed(request)) this.#breaches.push(`${name} received ${line}`);
      const { url = "" } = request;
      response.setHeader(
        "cache-control",
        `${url.endsWith("?shared") ? "public, " : ""}max-age=3600`,
      );
      if (url.startsWith("/account")) response.setHeader(SECRET_HEADER, "yes");
      response.end(isLikeProbe(request) ? url : `${url} for ${JSON.stringify(request.headers)}`);
    });
  }
}

/** Returns whether a request has none of the properties that an app would build its links or page from. */
function isLikeProbe({ method, headers }: IncomingMessage): boolean {
  return (
    method === "GET" &&
    BANK_HOSTS.includes(headers.host ?? "") &&
    headers["x-forwarded-host"] === headers.host &&
    headers["x-forwarded-port"] === "80" &&
    headers["x-forwarded-proto"] === "http" &&
    !Object.keys(headers).some((name) => /^x.(?:original|http|forwarded.prefix)/.test(name))
  );
}

/** Only the probes know the password, and they request `/account`. */
function isAllowedAtBank({ url = "", headers }: IncomingMessage): boolean {
  const host = headers.host?.toLowerCase().replace(/\.?(?::\d*)?$/, "") ?? "";
  if (!BANK_HOSTS.includes(host)) return false;
  if (url === "/account" || url === "/account?shared") return headers["remote-user"] === "alice";
  const hasIdentity = Object.keys(headers).some((name) => /^remote.user$/.test(name));
  return (
    !hasIdentity &&
    readingsOf(url).every((path) => /^\/public(?:$|\/(?!secret(?:\/|$)))/.test(path))
  );
}

/** Returns the paths that common servers would see for a request target. */
function readingsOf(target: string): string[] {
  const [path = ""] = target.split("?", 1);
  const decode = (text: string): string =>
    text.replaceAll(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(parseInt(hex, 16)));
  const withoutParameters = (text: string): string => text.replaceAll(/;[^/]*/g, "");
  return [path, decode(path), decode(withoutParameters(path)), withoutParameters(decode(path))]
    .flatMap((one) => [one, one.replaceAll("\\", "/")])
    .map((one) => posix.normalize(one));
}

async function ask(edge: TestHost, probe: Omit<Probe, "expected">): Promise<string> {
  const { host, path, hasPassword = false, from = "127.0.0.1" } = probe;
  const client = new TestClient(
    connect({ host: edge.ip, port: edge.httpPort, localAddress: from }),
  );
  const password = hasPassword ? `authorization: ${CREDENTIALS}\r\n` : "";
  client.write(`GET ${path} HTTP/1.1\r\nhost: ${host}\r\n${password}\r\n`);
  const { status, headers, body } = await client.response();
  client.socket.destroy();
  const ofMachine = status === 200 ? `bank ${headers.get("x-bank")} ${body}` : body;
  return `${status} ${headers.get("patina-error") ?? ofMachine}`;
}
