/** Tests that a client cannot supply the identity headers of forward auth, however it sends them. */
import type { RequestListener } from "node:http";
import { afterEach, expect, test } from "vitest";
import { IDENTITY_HEADERS } from "../../http/core/header-names.ts";
import { answerOf, http2Client } from "../../testing/test-http2.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, TRANSPORTS, type Transport } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const NAMES = [...IDENTITY_HEADERS, "x-role", "x-forwarded-user"];
/** CGI and its descendants map every character that is not a letter or digit to an underscore. */
const SEPARATORS = Array.from("-_.~!#$%&'*+^`|");
const SIGNED_IN = { cookie: "session=ada" };

test.each(TRANSPORTS)(
  "over %s, no spelling of an identity header reaches the app or the auth app",
  async (transport) => {
    const { route, received } = await setUp(transport);
    const targets = ["/", "/public", "/to-b", "/replayed"];
    for (const target of targets) {
      for (const separator of SEPARATORS) {
        const names = NAMES.map((name) => name.replaceAll("-", separator));
        const spellings = separator === "-" ? names.map((name) => name.toUpperCase()) : names;
        const forged = Object.fromEntries(spellings.map((name) => [name, "forged"]));
        const { status } = await route.ask(target, { headers: { ...SIGNED_IN, ...forged } });
        expect({ target, separator, status }).toEqual({ target, separator, status: 200 });
      }
    }
    expect(received.length).toBeGreaterThan(targets.length * SEPARATORS.length);
    expect(received.filter((fields) => fields.includes("forged"))).toEqual([]);
  },
);

test("a client cannot repeat, fold or remove the identity that the auth app has set", async () => {
  const { route, received } = await setUp("HTTP/1.1");
  const statusOf = async (lines: string): Promise<number> => {
    const client = await stack.client(route.edges[0]!);
    client.write(`GET / HTTP/1.1\r\nhost: a.test\r\ncookie: session=ada\r\n${lines}\r\n\r\n`);
    return (await client.response()).status;
  };
  expect(await statusOf("x-role: forged\r\nX-Role: forged\r\nconnection: x-role")).toBe(200);
  expect(received.at(-1)).toContain("x-role,admin");
  for (const lines of ["x-role : forged", "a: b\r\n x-role: forged", "a: b\rx-role: forged"]) {
    expect(await statusOf(lines)).toBe(400);
  }
  expect(received.filter((fields) => fields.includes("forged"))).toEqual([]);
});

test.each(["Remote-User", "remote_user", "X-Auth-Request-Preferred-Username"])(
  "the trailer %s never reaches an app, whose server may merge it into the headers",
  async (name) => {
    const { route, received } = await setUp("HTTP/1.1");
    const edge = route.edges[0]!;
    const plain = await stack.client(edge);
    const head = "POST /public HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n";
    plain.write(`${head}2\r\nhi\r\n0\r\n${name}: forged\r\n\r\n`);
    expect(await plain.closed()).not.toContain(" 200 ");
    const pseudo = { ":authority": "a.test", ":method": "POST", ":path": "/public" };
    const stream = (await http2Client(stack, edge)).request(pseudo, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ [name]: "forged", "x-sum": "1" }));
    stream.end("hi");
    expect((await answerOf(stream)).headers[":status"]).toBe(200);
    expect(received.at(-1)).toContain("x-sum,1");
    expect(received.filter((fields) => fields.includes("forged"))).toEqual([]);
  },
);

/** Protects the app `a`, whose rules and replays lead to `b`. `received` has each request's fields. */
async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  const received: string[] = [];
  const recording =
    (headersOf: (url: string) => Record<string, string>): RequestListener =>
    (request, response) => {
      request.resume().on("end", () => {
        received.push([...request.rawHeaders, ...request.rawTrailers].join());
        response.writeHead(200, headersOf(request.url ?? "")).end();
      });
    };
  const replay = (url: string) => (url === "/replayed" ? { "fly-replay": "app=b" } : {});
  await route.machine("a1", recording(replay));
  await route.machine(
    "b1",
    recording(() => ({})),
    { app: "b" },
  );
  await route.machine(
    "auth1",
    recording(() => ({ "x-role": "admin" })),
    { app: "auth" },
  );
  route.configure({ route_from: ["a"] }, "auth");
  route.configure({ route_from: ["a"], replay_from: ["a"] }, "b");
  route.configure({
    forward_auth: {
      app: "auth",
      path: "/verify",
      identity_headers: ["X-Role", "X-Forwarded-User"],
    },
    auth_public_paths: ["/public"],
    routes: [{ match: { path: "/to-b" }, to: { app: "b" } }],
  });
  return { route, received };
}
