/**
 * Another customer's app that lets the hostile customer's rules route to it.
 *
 * Whatever those rules change, its machine must not receive a blocked path or header, an identity, a header
 * that only the edge may write, or another `Host`.
 */
import type { IncomingMessage } from "node:http";
import type { Prng } from "#base/prng.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import { asOperator, type Platform, REGIONS, serve } from "./platform.ts";

/** The hostile customer's hostname whose rules lead here. */
export const ENTRY_HOST = "shop.apps.test";

const SETTINGS = {
  route_from: ["shop"],
  // The fuzzer's requests need no password, but they must stay anonymous.
  basic_auth: [],
  auth_skip_networks: ["127.0.0.0/8"],
  request_headers: { "x-private": null },
  routes: [
    {
      match: [{ path_prefix: "/secret" }, { headers: { "x-internal": "forged" } }],
      respond: { status: 403 },
    },
  ],
};
const HEADERS = [
  "remote-user",
  "x-internal",
  "x-private",
  "client-cert",
  "x-forwarded-user",
  "fly-client-ip",
];

export class PartnerApp {
  /** Number of requests that the machine has received. */
  requests = 0;
  readonly #breaches: string[] = [];

  static async publish(stack: TestStack, { home }: Platform): Promise<PartnerApp> {
    const partner = new PartnerApp();
    const address = await serve(stack, "127.0.0.2", (request, response) => {
      partner.#inspect(request);
      response.end();
    });
    const machine = {
      app: "partner",
      region: REGIONS[0],
      state: "started",
      services: [{ name: "web", address }],
    };
    await asOperator(home, { method: "PUT", path: "apps/partner", body: { settings: SETTINGS } });
    await asOperator(home, { method: "PUT", path: "machines/partner-1", body: machine });
    return partner;
  }

  /** Returns a description of a forbidden request since the last call, or "". */
  takeBreach(): string {
    return this.#breaches.splice(0)[0] ?? "";
  }

  #inspect({ url = "", headers }: IncomingMessage): void {
    this.requests += 1;
    const isForged = Object.entries(headers).some(
      ([name, value]) =>
        HEADERS.includes(name.replaceAll(/[_.]/g, "-")) && value?.includes("forged"),
    );
    if (isForged || url.includes("secret") || headers.host !== ENTRY_HOST)
      this.#breaches.push(`the partner received ${url} with ${JSON.stringify(headers)}`);
  }
}

/** Returns rules that each try one way into the partner, for the paths `/0`, `/1` and so on. */
export function attackingRules(random: Prng): object[] {
  const changes = [
    ...HEADERS.map((name) => ({
      [random.pick(["request_headers", "add_request_headers"]) ?? ""]: {
        [name.replaceAll("-", random.pick(["-", "_", "."]) ?? "")]: "forged",
      },
    })),
    { replace_path: random.pick(["/secret", "/%73ecret/a", "/a/../secret", "/secret;a"]) },
    { rewrite_path: random.pick(["/$1secret", "/a$1..$1secret", "/$1$1%73ecret;a"]) },
    { upstream_host: "admin.partner.test" },
  ];
  return changes.map((change, at) => ({
    match: "rewrite_path" in change ? { path_regex: `^(/)(?:${at})$` } : { path: `/${at}` },
    ...(random.below(2) === 0 && { listeners: { scheme: "http" } }),
    to: [{ app: "partner" }, { respond: { status: 500 }, weight: random.below(2) / 10 }],
    ...change,
  }));
}
