/**
 * Tests that text from a customer or a client stays text in a real edge's error pages, metrics, logs and
 * command output. `dashboard/browser.e2e.test.ts` does the same for the dashboard.
 */
import { connect } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestClient, type TestResponse } from "#proxy/testing/test-client.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { get, until } from "../../support/request-fixture.ts";
import { startStandalone } from "../../support/standalone-fixture.ts";

/** Tries to end a string, start a new line, change the terminal's title and reverse the text. */
const TEXT = 'mark"}\\\nforged 1\r\n{"event":"forged"}\u001b]0;x\u0007\u009b2J\u202e\u2028<b>';
/** The same for a header value, as UTF-8. */
const HEADER = Buffer.from('mark"}\\\t\u009b2J\u202e\u2028<b>').toString("latin1");
const NON_PRINTING = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;

let patina: Awaited<ReturnType<typeof startStandalone>>;
let failure: TestResponse;

beforeAll(async () => {
  const env = { PATINA__PROXY__ACCESS_LOG: "stdout", PATINA__LOG__LEVEL: "debug" };
  patina = await startStandalone(env, ({ url, socket }, response) =>
    url === "/" ? response.end() : socket.end(`HTTP/1.1 ${TEXT}\r\n\r\n`),
  );
  const { services } = JSON.parse((await patina.callApi("GET", "/v1/machines/shop-1")).text) as {
    services: { address: string }[];
  };
  const settings = {
    routes: [{ match: { query: { q: "\u001b]0;x\u0007\u202e" } }, respond: { body: TEXT } }],
    preferred_regions: ["\u001b]0;x\u0007\u202e"],
    error_pages: { "503": TEXT },
  };
  await write("PUT", "apps/shop", { name: TEXT, settings });
  const machine = { app: "shop", region: TEXT, state: "started", services };
  await write("PUT", "machines/shop-1", machine);
  // The object routes reject such IDs, but a platform may pass its customers' names to SQL.
  await write("POST", "transactions", [
    ["INSERT INTO hostnames (hostname, app_id) VALUES ('odd.test', ?)", [TEXT]],
    [
      "INSERT INTO machines (id, app_id, region, state) VALUES (?, ?, 'local', 'started')",
      [TEXT, TEXT],
    ],
    ...[services[0]?.address, `127.0.0.1:${patina.api}`].map((address, at) => [
      "INSERT INTO services (machine_id, name, protocol, address) VALUES (?, ?, 'http', ?)",
      [TEXT, `${at}${TEXT}`, address],
    ]),
    [
      "INSERT INTO apps (id, settings) VALUES (?, ?)",
      [TEXT, JSON.stringify({ [TEXT]: TEXT, route_from: [] })],
    ],
  ]);
  await until("the app is routed", async () => (await ask("odd.test", "/")).status === 200);
  failure = await ask("odd.test", '/mark"<b>\\?q="<b>');
  await ask("shop.test", "/fails");
  await until("the failed requests are recorded", async () => {
    return (await patina.callApi("GET", "/v1/requests")).text.includes("/fails");
  });
});

afterAll(() => patina[Symbol.asyncDispose]());

test("error pages contain no markup from a request, a machine or an app's ID", async () => {
  const unknown = await ask("'&mark.test", '/"<b>');
  expect([failure.status, unknown.status]).toEqual([502, 404]);
  for (const { headers, body } of [failure, unknown]) {
    expect(headers.get("content-type")).toContain("text/html");
    expect(body).not.toMatch(/<b>|'&mark|forged/);
  }
});

test.each(["/v1/metrics/apps", "/metrics"])(
  "every line of %s is one sample or comment",
  async (path) => {
    const isOfApps = path !== "/metrics";
    const read = async () =>
      (await (isOfApps ? patina.callApi("GET", path) : get(patina.health, path))).text;
    if (isOfApps)
      await until("the app has metrics", async () => (await read()).includes('app="mark'));
    const label = String.raw`\w+="(?:[^"\\\n]|\\["\\n])*"`;
    const line = new RegExp(String.raw`^(?:# .*|\w+(?:\{${label}(?:,${label})*\})? \S+|)$`, "s");
    const lines = (await read()).split("\n");
    expect(lines.filter((one) => !line.test(one) || one.startsWith("forged"))).toEqual([]);
  },
);

test("every line of the log and the access log is one printable JSON object", async () => {
  const { output } = patina.edge;
  await until("the request is logged", () => output.stdout.includes("/fails"));
  expect(output.stderr).toContain("machine-is-edge");
  for (const text of [output.stdout, output.stderr]) {
    const lines = text.split("\n").slice(0, -1);
    expect(text).toContain("mark");
    expect(lines.filter((line) => NON_PRINTING.test(line))).toEqual([]);
    const events = lines.map((line) => (JSON.parse(line) as { event?: string }).event);
    expect(events).not.toContain("forged");
  }
});

test.each([
  "apps list",
  "apps show shop",
  "machines list",
  "machines show shop-1",
  "hostnames list",
  "routes",
  "explain shop.test",
  "explain odd.test",
  "history",
  "requests",
  "usage",
])("patina %s prints no control characters and no forged lines", async (words) => {
  for (const flags of [[], ["--json"]]) {
    const args = [...words.split(" "), ...flags, "--config", patina.config];
    const { code, stdout, stderr } = await callPatina(args);
    expect(code, stderr).toBe(0);
    expect(stdout).toContain("mark");
    const lines = (stdout + stderr).split("\n");
    expect(lines.filter((line) => NON_PRINTING.test(line) || line.startsWith("forged"))).toEqual(
      [],
    );
  }
});

async function write(method: string, path: string, document: object): Promise<void> {
  const { status, text } = await patina.callApi(method, `/v1/${path}`, document);
  expect(status, text).toBe(200);
}

async function ask(host: string, target: string): Promise<TestResponse> {
  const client = new TestClient(connect(patina.http, "127.0.0.1"));
  const lines = ["user-agent", "referer", "x-request-id"].map((name) => `${name}: ${HEADER}\r\n`);
  const head = `GET ${target} HTTP/1.1\r\nhost: ${host}\r\naccept: text/html\r\n${lines.join("")}\r\n`;
  client.write(Buffer.from(head, "latin1"));
  const response = await client.response();
  client.socket.destroy();
  return response;
}
