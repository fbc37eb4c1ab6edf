/** Generates requests that are as large as the default limits allow, or that try to pass an access rule. */
import type { Prng } from "#base/prng.ts";
import { DEEP_PATH } from "./hostile-settings.ts";
import { BANK_HOSTS } from "./protected-apps.ts";

/** The header that the hostile customer's server copies into `fly-replay`. */
export const REPLAY_HEADER = "x-replay";

/** Returns a request head for each kind of costly headers, for one of the hostile customer's hostnames. */
export function ownRequests(random: Prng, host: string): string[] {
  const targets = random.shuffle([...COSTLY_TARGETS, "/", "/public/a"]);
  return COSTLY_HEADERS.map((lines, at) => {
    const replay = random.next() < 0.3 ? [`${REPLAY_HEADER}: ${random.pick(REPLAYS)}`] : [];
    return headOf(random, host, targets[at] ?? "/", [...lines, ...replay]);
  });
}

/** Returns the head of a request for a protected app, without the password. `uncachedPath` is public. */
export function intrusion(random: Prng, uncachedPath: string): string {
  const spellings = ["BANK.test.", "bank.test:80", "bank.test:81"];
  const host = random.pick([...BANK_HOSTS, ...spellings, "staging.test"]) ?? "";
  const separator = (): string => random.pick(SEPARATORS) ?? "/";
  const rest = random.pick([
    "secret",
    "%73ecret",
    `..${separator()}account`,
    `x${separator()}../secret`,
  ]);
  const account = random.pick(["/account", "/account?shared"]);
  const path = random.pick([`/public${separator()}${rest}`, uncachedPath, account]) ?? "/";
  const target = random.next() < 0.1 ? `http://${host}${path}` : path;
  return headOf(random, host, target, random.sample(FORGED_HEADERS, 2));
}

function headOf(random: Prng, host: string, target: string, lines: readonly string[]): string {
  const method = random.pick(["GET", "GET", "GET", "OPTIONS", "DELETE"]);
  const all = [`${method} ${target} HTTP/1.1`, `host: ${host}`, "accept: text/html", ...lines];
  return `${all.join("\r\n")}\r\n\r\n`;
}

/** Returns `p0=v`, `p1=v` and so on, with names that repeat after `names`. */
function pairs(count: number, names: number, separator: string): string {
  return Array.from({ length: count }, (_, at) => `p${at % names}=v`).join(separator);
}

export const COSTLY_TARGETS = [
  "/a".repeat(4_000),
  `${DEEP_PATH}${"/%61".repeat(1_800)}`,
  `${DEEP_PATH}${"/b/..".repeat(1_400)}`,
  `${DEEP_PATH}${";x%2F".repeat(1_400)}`,
  `${DEEP_PATH}?${pairs(1_400, 1, "&")}`,
  `/?${pairs(1_100, 1_100, "&")}`,
  `/?p0=${"%C3%A9".repeat(1_300)}`,
];

export const COSTLY_HEADERS: readonly (readonly string[])[] = [
  [],
  [`cookie: ${pairs(3_500, 1, "; ")}`],
  [`cookie: ${pairs(2_400, 2_400, "; ")}`],
  Array.from({ length: 90 }, () => `cookie: ${pairs(30, 16, "; ")}`),
  Array.from({ length: 90 }, (_, at) => `p${at % 16}: v`),
  Array.from({ length: 90 }, () => `p0: ${"v".repeat(230)}`),
  [`accept-encoding: ${"x;q=0.5,".repeat(2_500)}br`],
  [`cache-control: ${"a=1,".repeat(5_000)}max-age=9`, `if-none-match: ${'"a",'.repeat(1_000)}"b"`],
  [`accept: ${"a/b;q=0.5,".repeat(2_000)}`],
  [
    `origin: https://${"a.".repeat(100)}o99.test`,
    "access-control-request-method: GET",
    `access-control-request-headers: ${"web,".repeat(5_000)}web`,
  ],
];

const REPLAYS = [
  "app=bank",
  "app=staging",
  "instance=bank-1",
  "app=bank;instance=bank-1",
  "region=ams",
];
const SEPARATORS = [
  "/",
  "//",
  "/./",
  "%2F",
  "%5C",
  "\\",
  ";x/",
  "/;x/",
  ";%2F/",
  ";%2Fx/",
  "/%2e/",
];
const FORGED_HEADERS = [
  "remote-user: alice",
  "Remote_User: alice",
  "authorization: Basic YWxpY2U6",
  "x-forwarded-host: shop.test",
  "x-forwarded-for: 192.0.2.1",
  "x-forwarded-proto: https\r\nx-forwarded-port: 81\r\nx-forwarded-prefix: /shop",
  "x-original-url: /account",
  "X_HTTP_Method_Override: DELETE",
  "fly-force-instance-id: bank-1",
  "fly-replay-src: instance=bank-1",
  "patina-route: app=bank;service=admin",
  "connection: authorization, host",
  "origin: https://a.o0.test\r\naccess-control-request-method: GET",
];
