/** Tests basic auth and public paths through a real data plane. */
import type { RequestListener } from "node:http";
import { hashSync } from "bcryptjs";
import { afterEach, expect, test, vi } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { withSettings } from "../../table-builder/settings-view.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { APP_SETTINGS } from "../settings.ts";
import { PasswordThread } from "./password-thread.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const ADA_HASH = hashSync("pa:ss", 4);
const ROOT_HASH = hashSync("toor", 6);
const USERS = { basic_auth: [`ada:${ADA_HASH}`, `root:${ROOT_HASH}`] };
const ADA = signedAs("ada:pa:ss");

test("a request without valid credentials gets a challenge over HTTP/1.1 and HTTP/2", async () => {
  const edge = await edgeWith({ ...USERS, basic_auth_realm: "Staging" });
  const client = await http2Client(stack, edge);
  const wrong = [
    "ada:wrong",
    "ada:",
    "ada",
    "ADA:pa:ss",
    "ada:toor",
    "eve:toor",
    `ada:${ADA_HASH}`,
  ];
  const malformed = ["Basic", "Basic !", "Bearer x", `Basic ${"A".repeat(4_000)}`];
  for (const headers of [
    {},
    ...wrong.map(signedAs),
    ...malformed.map((one) => ({ authorization: one })),
  ]) {
    expect(answererOf(await edge.ask("/", { headers }))).toBe("AUTH_REQUIRED");
    expect((await ask(client, { ":authority": "a.test", ...headers })).headers).toMatchObject({
      ":status": 401,
      "www-authenticate": 'Basic realm="Staging", charset="UTF-8"',
    });
  }
  expect((await ask(client, { ":authority": "a.test", ...ADA })).headers["x-machine"]).toBe("m");
});

test("a realm with non-ASCII characters is sent in UTF-8 over HTTP/1.1 and HTTP/2", async () => {
  const edge = await edgeWith({ ...USERS, basic_auth_realm: "Büro 管理" });
  const challenge = Buffer.from('Basic realm="Büro 管理", charset="UTF-8"').toString("latin1");
  expect((await edge.ask()).headers.get("www-authenticate")).toBe(challenge);
  const { headers } = await ask(await http2Client(stack, edge), { ":authority": "a.test" });
  expect(headers["www-authenticate"]).toBe(challenge);
});

test("the upstream receives the user's name, and neither the password nor a forged name", async () => {
  const edge = await edgeWith(USERS);
  const headers = { ...ADA, "Remote-User": "forged", remote_user: "forged" };
  const { body } = await edge.ask("/", { headers, body: "hi" });
  expect(JSON.parse(body)).toMatchObject({ "remote-user": "ada" });
  expect(body).not.toMatch(/forged|authorization/);
});

test("hashes that htpasswd and Caddy have written are accepted", async () => {
  // From `htpasswd -nbB jörg pässword` and `caddy hash-password --bcrypt-cost 5 --plaintext hiccup`.
  const file =
    "# staff\r\njörg:$2y$05$JxrNbXcOY2/JFaOjcDEF6uk3m0GiK9DH0pcqbSeIdB3iuJhIMePvy\r\n\r\n" +
    "\tBob $2a$05$WI2CmrALNwvJa6lqyUQZ0ufEgrLa2CPDTtRcAR6tkLEq2MOykT5rS\n";
  const edge = await edgeWith({ basic_auth: file });
  for (const pair of ["jörg:pässword", "Bob:hiccup"])
    expect(answererOf(await edge.ask("/", { headers: signedAs(pair) }))).toBe("m");
});

test("a password is hashed once, and stops working when its hash is replaced", async () => {
  const run = vi.spyOn(PasswordThread.prototype, "run");
  const edge = await edgeWith(USERS);
  const first = await Promise.all(
    Array.from({ length: 10 }, () => edge.ask("/", { headers: ADA })),
  );
  expect(first.map(answererOf)).toEqual(Array.from({ length: 10 }, () => "m"));
  expect(await edge.answerers(2, { headers: ADA })).toEqual(["m", "m"]);
  expect(run).toHaveBeenCalledTimes(1);
  expect(await edge.answerers(1, { headers: signedAs("ada:other") })).toEqual(["AUTH_REQUIRED"]);
  edge.apply([settingsRow({ basic_auth: [`ada:${ROOT_HASH}`] })]);
  expect(await edge.answerers(1, { headers: ADA })).toEqual(["AUTH_REQUIRED"]);
});

test("an unknown user and a wrong password both cost as much as the app's slowest hash", async () => {
  const run = vi.spyOn(PasswordThread.prototype, "run");
  const edge = await edgeWith(USERS);
  for (const pair of ["eve:x", "ada:x"]) await edge.ask("/", { headers: signedAs(pair) });
  expect(run.mock.calls.flat()).toEqual([
    { password: "x", hash: ROOT_HASH, failureCost: 6 },
    { password: "x", hash: ADA_HASH, failureCost: 6 },
  ]);
});

test("a client with too many checks gets 429, while a cached password keeps working", async () => {
  const edge = await edgeWith(USERS);
  await edge.ask("/", { headers: ADA });
  const stalled = Promise.withResolvers<{ failure: string }>();
  vi.spyOn(PasswordThread.prototype, "run").mockReturnValue(stalled.promise);
  const guesses = [1, 2, 3, 4, 5].map((one) => edge.ask("/", { headers: signedAs(`ada:${one}`) }));
  expect(answererOf(await Promise.race(guesses))).toBe("AUTH_BUSY");
  expect(answererOf(await edge.ask("/", { headers: ADA }))).toBe("m");
  stalled.resolve({ failure: "ERR_WORKER_OUT_OF_MEMORY" });
  const statuses = (await Promise.all(guesses)).map(({ status }) => status);
  expect(statuses.toSorted((one, other) => one - other)).toEqual([429, 503, 503, 503, 503]);
});

test("only paths that every server resolves below a public prefix are public", async () => {
  const edge = await edgeWith({ ...USERS, auth_public_paths: "/public" });
  const received = async (path: string): Promise<string> => {
    const { status, body } = await edge.ask(path);
    return status === 200 ? (JSON.parse(body) as { url: string }).url : String(status);
  };
  for (const path of ["/public", "/public/a?b", "/public/a//%7e"])
    expect(await received(path)).toBe(path);
  expect(await received("/admin/../%70ublic/a")).toBe("/public/a");
  const hidden = [
    "/../admin",
    "/%2e%2e/admin",
    "/..%2Fadmin",
    "/..;/admin",
    "/..%3B/admin",
    "/..\\admin",
    "%2Fa",
    "s",
  ];
  for (const rest of hidden) expect(await received(`/public${rest}`)).toBe("401");
  expect(await received("/admin?/public")).toBe("401");
});

test("another app's rule cannot rewrite a public path into a protected one", async () => {
  const edge = await edgeWith({ ...USERS, auth_public_paths: ["/public"], route_from: ["b"] });
  await edge.machine("b1", echo, { app: "b" });
  const rule = { match: { path_prefix: "/public" }, strip_prefix: true, to: { app: "a" } };
  edge.apply([settingsRow({ routes: [rule] }, "b")]);
  expect(answererOf(await edge.ask("/public/admin", { host: "b.test" }))).toBe("AUTH_REQUIRED");
});

test.each([
  ["both edges have", true],
  ["only the far edge has", false],
])("across regions, a password is checked once if %s the setting", async (_which, isKnownNear) => {
  const run = vi.spyOn(PasswordThread.prototype, "run");
  const { near, far } = await startRegions(stack);
  await far.machine("m", echo);
  for (const edge of isKnownNear ? [near, far] : [far]) edge.apply([settingsRow(USERS)]);
  const forged = { "x-forwarded-authenticated": "basic;a" };
  expect((await near.ask("/", { headers: forged })).status).toBe(401);
  const { body } = await near.ask("/", { headers: ADA });
  expect(JSON.parse(body)).toMatchObject({ "remote-user": "ada" });
  expect(run).toHaveBeenCalledTimes(1);
});

test.each([
  ["a plain password", "eve:hunter2"],
  ["a truncated hash", "eve:$apr1$hunter2$012345678901234567890"],
  ["too high a cost", `eve:${ADA_HASH.replace("$04$", "$15$")}`],
  ["a repeated user", `ada:${ROOT_HASH}`],
  ["a line break in the name", `e\r\nve:${ADA_HASH}`],
])(
  "%s is rejected without being quoted, and denies requests if it is stored",
  async (_what, line) => {
    const settings = { basic_auth: [`ada:${ADA_HASH}`, line] };
    expect(APP_SETTINGS.read(settings).problems).toMatchObject([{ path: [1], found: "[secret]" }]);
    const edge = await edgeWith(settings);
    expect(answererOf(await edge.ask("/", { headers: ADA }))).toBe("ACCESS_RULE_INVALID");
  },
);

test("an empty list of users admits no client", async () => {
  const edge = await edgeWith({ basic_auth: [] });
  expect(answererOf(await edge.ask("/", { headers: ADA }))).toBe("AUTH_REQUIRED");
});

test("an app with authentication is stored so that older edges do not route it", () => {
  expect(APP_SETTINGS.toColumn(USERS)).toContain("needs:basic_auth");
  const forward_auth = { app: "auth", path: "/" };
  expect(APP_SETTINGS.toColumn({ forward_auth })).toContain("needs:forward_auth");
});

test("patina explain shows the users without their hashes", async () => {
  const edge = await edgeWith(USERS);
  const { table } = edge;
  expect(withSettings(table.explain("a.test", 0), table, {}).settings).toEqual([
    { name: "basic_auth", value: ["ada:[secret]", "root:[secret]"], from: "app" },
  ]);
  expect((await edge.explain()).filters).toMatchObject([
    { name: "basic auth", effect: "requires a password (2 users)" },
  ]);
});

async function edgeWith(settings: object): Promise<TestEdge> {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", echo);
  edge.apply([settingsRow(settings)]);
  return edge;
}

const echo: RequestListener = ({ headers, url }, response) =>
  response.end(JSON.stringify({ ...headers, url }));

function signedAs(pair: string): Record<string, string> {
  return { authorization: `Basic ${Buffer.from(pair).toString("base64")}` };
}
