/**
 * A cached site that two users browse on every edge, while its settings change and its hostname moves
 * between two apps.
 *
 * The changes are published in the last region and the machines run in the first, so for a moment the
 * gateway responds by older settings. No user may ever receive the other's page. Once a change or a purge
 * has reached every edge, no response may predate it.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Prng } from "#base/prng.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";
import { send, type TestResponse, until } from "../../support/request-fixture.ts";
import { asOperator, type Platform, REGIONS, serve, settle } from "./platform.ts";

const HOST = "portal.test";
const APPS = ["portal-1", "portal-2"] as const;
const USERS = ["ada", "bob"] as const;
/** Ada's files are the newer ones, so Bob's satisfy a condition with her date. */
const DATES = { ada: "Tue, 02 Jun 2020 00:00:00 GMT", bob: "Mon, 01 Jun 2020 00:00:00 GMT" };
const FRESH = { "cache-control": "max-age=3600" };

/** The ways in which an app can mark a page that differs for each user. */
const USER_PAGES: Readonly<Record<string, (user: keyof typeof DATES) => object>> = {
  "/private": () => ({ "cache-control": "private" }),
  "/vary": () => ({ ...FRESH, vary: "cookie" }),
  "/cookie": (user) => ({ ...FRESH, "set-cookie": `seen=${user}` }),
  "/dated": (user) => ({ "cache-control": "no-cache, max-age=0", "last-modified": DATES[user] }),
  "/tagged": (user) => ({ "cache-control": "max-age=0", etag: `"${user}"` }),
  "/no-cache": () => ({ "cache-control": "no-cache" }),
  "/bypassed/page": () => ({ "cache-control": "s-maxage=3600" }),
};
const COMMON_PAGES = ["/", "/?utm_source=x", "/large"];

export class SharedPortal {
  /** Number of responses that came from a cache. */
  hits = 0;
  readonly #platform: Platform;
  readonly #problems: string[] = [];
  #app: string = APPS[0];
  #changes = 0;
  #release = 0;

  private constructor(platform: Platform) {
    this.#platform = platform;
  }

  static async publish(stack: TestStack, platform: Platform): Promise<SharedPortal> {
    const portal = new SharedPortal(platform);
    for (const app of APPS) {
      const address = await serve(stack, "127.0.0.2", (request, response) =>
        portal.#respond(app, request, response),
      );
      const body = {
        app,
        region: REGIONS[0],
        state: "started",
        services: [{ name: "web", address }],
      };
      await asOperator(platform.home, { method: "PUT", path: `machines/${app}`, body });
    }
    return portal;
  }

  /** Returns a description of a wrong response, or "" if there was none. */
  async check(random: Prng): Promise<string> {
    await this.#change(random);
    await this.#browse(random, false);
    for (const edge of this.#platform.edges) {
      await until("the change has arrived", async () => {
        const { headers } = await send(edge.httpPort, "/private", {
          headers: { host: HOST, cookie: "ada" },
        });
        return headers["x-app"] === this.#app && headers["x-change"] === String(this.#changes);
      });
    }
    await this.#browse(random, true);
    this.#release += 1;
    const body = random.sample([{ all: true }, { tags: ["pages"] }, { prefixes: ["/"] }], 1)[0];
    const path = `apps/${this.#app}/purge?require_all=true&timeout=120s`;
    await Promise.all([
      this.#browse(random, false),
      asOperator(this.#platform.home, { method: "POST", path, body }),
    ]);
    await this.#browse(random, true);
    return this.#problems.splice(0)[0] ?? "";
  }

  async #change(random: Prng): Promise<void> {
    const edge = this.#platform.edges.at(-1) as TestHost;
    const isOn = (): boolean => random.below(2) === 0;
    const cache = {
      bypass_paths: ["/bypassed"],
      ignore_query: isOn() ? ["utm_*"] : [],
      ignore_client_cache_control: isOn(),
    };
    const response_headers = { "x-change": String((this.#changes += 1)), ...(isOn() && FRESH) };
    // With a lifetime rule, `max-age=0` no longer protects a page, so the rule comes with a bypass.
    if ("cache-control" in response_headers) cache.bypass_paths.push("/tagged");
    const settings = {
      cache: random.below(4) > 0 && cache,
      response_headers,
      sticky_cookie: isOn() ? "route" : "",
    };
    this.#app = APPS[random.below(APPS.length)] as string;
    await asOperator(edge, { method: "PUT", path: `apps/${this.#app}`, body: { settings } });
    await asOperator(edge, { method: "PUT", path: `hostnames/${HOST}`, body: { app: this.#app } });
    await settle(edge);
  }

  /** Lets both users request every page on every edge, concurrently and in a random order. */
  async #browse(random: Prng, isSettled: boolean): Promise<void> {
    const visits = this.#platform.edges.flatMap((edge) =>
      [...Object.keys(USER_PAGES), ...COMMON_PAGES].flatMap((path) =>
        USERS.map((user) => ({ edge, path, user })),
      ),
    );
    const sent = random.shuffle(visits).map(async ({ edge, path, user }) => {
      const control = random.below(8) === 0 && { "cache-control": "no-cache" };
      const response = await send(edge.httpPort, path, {
        headers: { host: HOST, cookie: user, ...control },
      });
      if (String(response.headers["cache-status"]).includes("; hit")) this.hits += 1;
      const problem =
        this.#problemOf(response, user) || (isSettled ? this.#outdatedPartOf(response) : "");
      if (problem !== "") this.#problems.push(`${path} in ${edge.options.name} ${problem}`);
    });
    await Promise.all(sent);
  }

  #problemOf({ headers, status, text }: TestResponse, user: string): string {
    if (status !== 200) return "";
    const [first = ""] = text.split("\n", 1);
    if (text.replaceAll(`${first}\n`, "") !== "") return "has a damaged body";
    const [app, , owner] = first.split(" ");
    if (owner !== "anyone" && owner !== user) return `gave ${user} the page of ${owner}`;
    return app === headers["x-app"] ? "" : "has another app's head";
  }

  #outdatedPartOf({ headers, status, text }: TestResponse): string {
    const found = `${status} ${String(headers["x-change"])} ${text.split(" ", 2).join(" ")}`;
    const expected = `200 ${this.#changes} ${this.#app} ${this.#release}`;
    return found === expected ? "" : `has "${found}" instead of "${expected}"`;
  }

  #respond(app: string, { url = "", headers }: IncomingMessage, response: ServerResponse): void {
    const user = headers.cookie === "ada" ? "ada" : "bob";
    const own = USER_PAGES[url]?.(user) as Record<string, string> | undefined;
    const isUnchanged =
      (own?.["etag"] !== undefined && headers["if-none-match"]?.endsWith(own["etag"]) === true) ||
      Date.parse(own?.["last-modified"] ?? "") <= Date.parse(headers["if-modified-since"] ?? "");
    const common = { "x-app": app, "content-type": "text/html", "cache-tag": "pages" };
    const line = `${app} ${this.#release} ${own === undefined ? "anyone" : user}\n`;
    response.writeHead(isUnchanged ? 304 : 200, { ...common, ...(own ?? FRESH) });
    response.end(line.repeat(url === "/large" ? 10_000 : 1));
  }
}
