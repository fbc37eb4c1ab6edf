/** Tests pairs of filters that read or write the same header, which `pairs.e2e.test.ts` cannot show. */
import type { IncomingHttpHeaders, RequestListener } from "node:http";
import { hashSync } from "bcryptjs";
import { afterEach, describe, expect, test } from "vitest";
import { answererOf, type TestRequest } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const USERS = { basic_auth: [`ada:${hashSync("secret", 4)}`] };
const ADA = { authorization: `Basic ${btoa("ada:secret")}` };
const CHECK = { app: "auth", path: "/" };

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("Remote-User comes from basic auth only if forward auth does not copy that header", async () => {
    const route = await setUp(transport);
    const request = { headers: { ...ADA, "remote-user": "forged" } };
    route.configure({ ...USERS, forward_auth: { ...CHECK, identity_headers: [] } });
    expect(seenBy(await route.ask("/", request))["remote-user"]).toBe("ada");
    route.configure({ ...USERS, forward_auth: CHECK });
    expect(seenBy(await route.ask("/", request))).not.toHaveProperty("remote-user");
    expect(JSON.stringify(route.checks)).not.toContain("forged");
  });

  test("request header rules apply after authentication, and can replace its headers", async () => {
    const route = await setUp(transport);
    const request_headers = { authorization: "Bearer internal", "remote-user": null };
    route.configure({ ...USERS, request_headers });
    const seen = seenBy(await route.ask("/", { headers: ADA }));
    expect([seen.authorization, seen["remote-user"]]).toEqual(["Bearer internal", undefined]);
  });

  test("a rule that removes Set-Cookie keeps the cookies of the auth app and of sticky sessions", async () => {
    const route = await setUp(transport);
    const response_headers = { "set-cookie": null };
    route.configure({ forward_auth: CHECK, sticky_cookie: "route", response_headers });
    const cookies = (await route.ask()).headers.get("set-cookie") ?? "";
    expect(cookies.match(/\b(?:machine|route|session)(?==)/g)).toEqual(["route", "session"]);
  });

  test("routing rules match the client's headers, even if a header rule removes them", async () => {
    const route = await setUp(transport);
    const routes = [{ match: { headers: { "x-key": "1" } } }, { respond: { status: 403 } }];
    route.configure({ routes, request_headers: { "x-key": null } });
    expect((await route.ask("/", { headers: { "x-key": "1" } })).status).toBe(200);
    expect((await route.ask()).status).toBe(403);
  });

  test.each([
    ["a rule removes the header", { request_headers: { X_Tenant: null } }, "x-tenant"],
    ["a rule replaces the header", { request_headers: { "x-tenant": "same" } }, "x-tenant"],
    [
      "basic auth consumes the header",
      { basic_auth: [], auth_skip_networks: "127.0.0.1" },
      "authorization",
    ],
  ])("a session keeps its machine if %s", async (_what, settings, sticky_header) => {
    const route = await setUp(transport, 4);
    const requests = Array.from({ length: 12 }, (_, at) => ({
      headers: { [sticky_header]: `${at}` },
    }));
    route.configure({ sticky_header });
    const usual = await route.machinesOf(requests);
    expect(new Set(usual).size).toBeGreaterThan(1);
    route.configure({ sticky_header, ...settings });
    expect(await route.machinesOf(requests)).toEqual(usual);
  });

  test("a sticky cookie keeps its machine, and is not set again, if a rule removes Cookie", async () => {
    const route = await setUp(transport, 4);
    route.configure({ sticky_cookie: "route", request_headers: { cookie: null } });
    const first = await route.ask();
    const [cookie = ""] = /route=[^;]+/.exec(first.headers.get("set-cookie") ?? "") ?? [];
    const requests = Array.from({ length: 12 }, () => ({ headers: { cookie } }));
    expect(new Set(await route.machinesOf(requests))).toEqual(new Set([answererOf(first)]));
    expect((await route.ask("/", requests[0])).headers.get("set-cookie")).toBe("machine=1");
  });
});

async function setUp(transport: Transport, machines = 1) {
  const route = await startRoute(stack, transport, { overload: { loop_delay_ms: 0 } });
  const checks: IncomingHttpHeaders[] = [];
  const auth: RequestListener = ({ headers }, response) => {
    checks.push(headers);
    response.writeHead(200, { "set-cookie": "session=1" }).end();
  };
  for (let at = 0; at < machines; at += 1) await route.machine(`m${at}`, echo);
  await route.machine("auth1", auth, { app: "auth" });
  route.configure({ route_from: ["a"] }, "auth");
  async function machinesOf(requests: readonly TestRequest[]): Promise<string[]> {
    const found: string[] = [];
    for (const request of requests) found.push(answererOf(await route.ask("/", request)));
    return found;
  }
  return { ...route, checks, machinesOf };
}

const echo: RequestListener = ({ headers }, response) =>
  response.writeHead(200, { "set-cookie": "machine=1" }).end(JSON.stringify(headers));

function seenBy({ body }: { readonly body: string }): IncomingHttpHeaders {
  return JSON.parse(body) as IncomingHttpHeaders;
}
