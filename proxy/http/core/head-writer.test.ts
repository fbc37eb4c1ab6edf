import { describe, expect, test } from "vitest";

import { bytesOf, textOf } from "./bytes.ts";
import { DONE } from "./header-lines.ts";
import { createListenerBlock, type PeerBlock } from "./forwarding-lines.ts";
import { HeadWriter } from "./head-writer.ts";
import { classifyPass } from "./loop-detection.ts";
import {
  REQUEST_ADDED_BYTES_MAX,
  writeRequestHead,
  type TraceSource,
} from "./request-head-writer.ts";
import { RequestHead } from "./request-head.ts";
import { CONNECTION_CLOSE, CONNECTION_NONE, writeResponseHead } from "./response-head-writer.ts";
import { ResponseHead } from "./response-head.ts";

const LIMITS = { headBytesMax: 6000, targetBytesMax: 300, headerLinesMax: 20, passesTrace: true };
const OURS =
  "x-forwarded-for: 1.2.3.4\r\nx-forwarded-proto: http\r\nx-forwarded-port: 80\r\n" +
  "x-forwarded-host: a\r\n";
const TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const END = "cdn-loop: me\r\nx-request-id: ID\r\n\r\n";

describe("writeRequestHead", () => {
  test.each([
    [
      "copies ordinary lines byte for byte",
      "GET / HTTP/1.1\r\nhoST:  a\r\nX: \r\n\r\n",
      "GET / HTTP/1.1\r\nhoST:  a\r\nX: \r\n",
    ],
    [
      "drops an empty first line",
      "\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
      "GET / HTTP/1.1\r\nHost: a\r\n",
    ],
    [
      "drops hop-by-hop headers in any position",
      "GET / HTTP/1.1\r\nConnection: B, close\r\nA: 1\r\nB: 2\r\nHost: a\r\nKeep-Alive: 1\r\nC: 3\r\nTE: x\r\n\r\n",
      "GET / HTTP/1.1\r\nA: 1\r\nHost: a\r\nC: 3\r\n",
    ],
    [
      "keeps Host and framing headers even if Connection lists them",
      "PUT / HTTP/1.1\r\nHost: a\r\nConnection: Content-Length, Host\r\nContent-Length: 3\r\n\r\n",
      "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n",
    ],
    [
      "replaces an untrusted peer's forwarding headers",
      "GET / HTTP/1.1\r\nX-Forwarded-For: 9\r\nHost: a\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: b\r\n\r\n",
      "GET / HTTP/1.1\r\nHost: a\r\n",
    ],
    [
      "drops names that CGI would confuse with protected headers, but keeps others with an" +
        " underscore",
      "GET / HTTP/1.1\r\nX_Forwarded_For: 9\r\nHost: a\r\nX-forwarded_HOST: b\r\nContent_Length: 9\r\nMy_Own: 1\r\n" +
        "X_Forwarded_User: 9\r\nX.Forwarded.For: 9\r\nX-Request_Id: 9\r\nX_Real-IP: 9\r\n\r\n",
      "GET / HTTP/1.1\r\nHost: a\r\nMy_Own: 1\r\n",
    ],
  ])("%s", (_name, text, expected) => {
    expect(request(text)).toBe(`${expected}${OURS}${END}`);
  });

  test.each([
    ["GET http://a/x?y", "GET /x?y"],
    ["GET http://a", "GET /"],
    ["GET http://a?y=1", "GET /?y=1"],
    ["OPTIONS http://a", "OPTIONS *"],
    ["OPTIONS http://a/", "OPTIONS /"],
    ["OPTIONS http://a?y", "OPTIONS /?y"],
  ])("%s is sent as %s", (line, expected) => {
    const text = `${line} HTTP/1.1\r\nHost: b\r\n\r\n`;
    expect(request(text)).toBe(`${expected} HTTP/1.1\r\n${OURS}host: a\r\n${END}`);
    expect(parsed(text).head.target.length).toBe(expected.split(" ")[1]?.length);
  });

  test("drops proxy-only headers from an untrusted peer and keeps them from a trusted one", () => {
    const lines =
      "X-Forwarded-User: admin\r\nx-forwarded-prefix: /a\r\nX-Forwarded-Client-Cert-Chain: c\r\n" +
      "X-Real-IP: 9.9.9.9\r\nPatina-Error: ROUTE_NO_APP\r\n";
    const others = "X-Forwarder: 1\r\nX-Real: 2\r\nPatina: 3\r\nX-Requested-With: 4\r\n";
    const start = "GET / HTTP/1.1\r\nHost: a\r\n";
    expect(request(`${start}${lines}${others}\r\n`)).toBe(`${start}${others}${OURS}${END}`);
    const trusted = request(`${start}${lines}${others}\r\n`, { isTrusted: true });
    expect(trusted).toBe(`${start}${lines}${others}${OURS}${END}`);
    const named = "Connection: X-Forwarded-User, X-Real-IP\r\n";
    expect(request(`${start}${named}${lines}\r\n`, { isTrusted: true })).toContain(lines);
  });

  test("keeps and appends to a trusted peer's values", () => {
    const text =
      "GET / HTTP/1.1\r\nX-Forwarded-For: 9.9.9.9\r\nHost: a\r\nX-Forwarded-For: 8.8.8.8\r\n" +
      "X-Forwarded-Proto: https\r\nX-Request-Id: theirs\r\n\r\n";
    expect(request(text, { isTrusted: true })).toBe(
      "GET / HTTP/1.1\r\nHost: a\r\nx-forwarded-for: 9.9.9.9, 8.8.8.8, 1.2.3.4\r\n" +
        "x-forwarded-proto: https\r\nx-forwarded-host: a\r\nx-forwarded-port: 8443\r\n" +
        "cdn-loop: me\r\nx-request-id: theirs\r\n\r\n",
    );
  });

  test.each([
    ["http", "Host: a", "80"],
    ["http", "Host: a:81", "81"],
    ["http", "Host: [::1]:81", "81"],
    ["http", "Host: [::1]:", "80"],
    ["https", "Host: a", "8443"],
    ["https", "Host: a:81", "81"],
  ] as const)("over %s with %s, reports port %s", (proto, line, port) => {
    const listener = createListenerBlock(proto, 8443);
    const written = request(`GET / HTTP/1.1\r\n${line}\r\n\r\n`, { listener });
    expect(written).toContain(`\r\nx-forwarded-port: ${port}\r\n`);
  });

  test.each([
    [["Port: 5", "Proto: https", "Host: b:6"], "5"],
    [["Proto: https", "Host: b:6"], "6"],
    [["Proto: https", "Host: b, c:7"], "8443"],
    [["Proto: https", "Host: [::1]"], "8443"],
    [["Proto: http", "Host: b"], "80"],
    [["Proto: https"], "81"],
    [["For: 9.9.9.9"], "81"],
  ])(
    "for a request to a:81 whose trusted peer sends the X-Forwarded-* values %j, reports port %s",
    (values, port) => {
      const lines = values.map((value) => `X-Forwarded-${value}\r\n`).join("");
      const written = request(`GET / HTTP/1.1\r\nHost: a:81\r\n${lines}\r\n`, { isTrusted: true });
      expect(written.match(/^x-forwarded-port: .*$/gm)).toEqual([`x-forwarded-port: ${port}`]);
    },
  );

  test("forwards the client headers from another region's edge unchanged", () => {
    const forwardedLines =
      "X-Forwarded-For: 9.9.9.9\r\nX-Forwarded-Proto: https\r\nForwarded: for=9.9.9.9\r\n";
    const peer = { isTrusted: true, isEdge: true, writesForwarded: true };
    expect(request(`GET / HTTP/1.1\r\nHost: a\r\n${forwardedLines}\r\n`, peer)).toBe(
      `GET / HTTP/1.1\r\nHost: a\r\n${forwardedLines}${END}`,
    );
  });

  test("converts a trusted peer's X-Forwarded-* headers to Forwarded elements", () => {
    const text =
      "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 9.9.9.9, 2001:db8::1, 8.8.8.8:80\r\n" +
      'X-Forwarded-For: "\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: b:6\r\n\r\n';
    expect(request(text, { isTrusted: true, writesForwarded: true })).toContain(
      'forwarded: for=9.9.9.9;proto=https;host="b:6", for="[2001:db8::1]", for="8.8.8.8:80", ' +
        'for=unknown, for=1.2.3.4;proto=http;host="a"\r\n',
    );
  });

  test.each([
    [
      'for="[2001:db8::1]:80";proto=https;host="b:6", For=8.8.8.8',
      "2001:db8::1, 8.8.8.8, 1.2.3.4; https; b:6; 6",
    ],
    ['by=x; for="9.9.9.9:1" ; proto=https', "9.9.9.9, 1.2.3.4; https; a; 8443"],
    ["for=_hidden;proto=http;host=b", "_hidden, 1.2.3.4; http; b; 80"],
    ["host=b", "unknown, 1.2.3.4; http; b; 80"],
    ['for="9.9.9.9', "1.2.3.4; http; 80; a"],
  ])("converts a trusted peer's Forwarded value %s to X-Forwarded-* headers", (value, expected) => {
    const text = `GET / HTTP/1.1\r\nHost: a\r\nForwarded: ${value}\r\n\r\n`;
    const lines = request(text, { isTrusted: true }).match(/(?<=^x-forwarded-\w+: ).*$/gm);
    expect(lines?.join("; ")).toBe(expected);
    expect(request(text)).toContain(OURS);
  });

  test("never writes more than twice the head plus REQUEST_ADDED_BYTES_MAX", () => {
    const host = `${"a".repeat(255)}:65535`;
    const forwarded = `X-Forwarded-For: ${"1,".repeat(16)}\r\nX-Forwarded-Host: ${host}\r\n`;
    const noPort = `a:${"9".repeat(5_000)}`;
    for (const text of [
      `GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 1\r\nX-Forwarded-Host: ${noPort}\r\n\r\n`,
      `GET / HTTP/1.1\r\nHost: a\r\nForwarded: host="${noPort}"\r\n\r\n`,
      `GET / HTTP/1.1\r\nHost: ${host}\r\n${forwarded}\r\n`,
      `GET http://${host} HTTP/1.1\r\nHost: b\r\n${forwarded}\r\n`,
      `GET / HTTP/1.1\r\nHost: ${host}\r\nForwarded: ${"a=b,".repeat(16)}a=b\r\n\r\n`,
      `GET / HTTP/1.1\r\nHost: ${host}\r\nForwarded: a=b${",a=b".repeat(300)}\r\n\r\n`,
    ]) {
      for (const isTrusted of [true, false]) {
        const written = request(text, { isTrusted, writesForwarded: true });
        expect(written.length).toBeLessThan(2 * text.length + REQUEST_ADDED_BYTES_MAX);
      }
    }
  });

  test.each([
    ["OPTIONS * HTTP/1.1", "3", "2"],
    ["TRACE / HTTP/1.1", "1", "0"],
    ["OPTIONS / HTTP/1.1", "x", "x"],
    ["GET / HTTP/1.1", "3", "3"],
  ])("forwards %s with Max-Forwards %s as %s", (line, value, expected) => {
    const written = request(`${line}\r\nHost: a\r\nMax-Forwards: ${value}\r\n\r\n`);
    expect(written.match(/^max-forwards: .*$/gim)).toEqual([
      expect.stringMatching(new RegExp(`: ${expected}$`)),
    ]);
  });

  test("keeps an upgrade when Connection also lists other headers", () => {
    const lines = "Connection: Upgrade, X-A\r\nUpgrade: websocket\r\nX-A: 1\r\n";
    expect(request(`GET / HTTP/1.1\r\nHost: a\r\n${lines}\r\n`)).toBe(
      `GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\n${OURS}connection: upgrade\r\n${END}`,
    );
  });

  test.each([
    ["drops an untrusted peer's Forwarded", {}, "for=9", ""],
    ["keeps a trusted peer's Forwarded", { isTrusted: true }, "for=9", "Forwarded: for=9\r\n"],
    [
      "replaces an untrusted peer's Forwarded with the edge's",
      { writesForwarded: true },
      "for=9",
      'forwarded: for=1.2.3.4;proto=http;host="a"\r\n',
    ],
    [
      "appends to a trusted peer's Forwarded",
      { isTrusted: true, writesForwarded: true },
      "for=9, for=8",
      'forwarded: for=9, for=8, for=1.2.3.4;proto=http;host="a"\r\n',
    ],
    [
      "quotes and brackets an IPv6 address in Forwarded",
      { writesForwarded: true, address: "2001:db8::1" },
      "for=9",
      'forwarded: for="[2001:db8::1]";proto=http;host="a"\r\n',
    ],
  ])("%s", (_name, peer, value, expected) => {
    const text = `GET / HTTP/1.1\r\nHost: a\r\nForwarded: ${value}\r\n\r\n`;
    const lines = request(text, peer).match(/^forwarded: .*\r\n/gim) ?? [];
    expect(lines.join("")).toBe(expected);
  });

  test.each([
    ["keeps a valid trace context", [`traceparent: ${TRACE}`, "tracestate: a=1"], 0],
    ["starts a trace if the request has none", [], 1],
    [
      "replaces an invalid traceparent and drops its tracestate",
      ["traceparent: 00-x", "tracestate: a=1"],
      2,
    ],
    [
      "replaces duplicate traceparent headers",
      [`traceparent: ${TRACE}`, `traceparent: ${TRACE}`],
      2,
    ],
  ])("%s", (_name, lines, dropped) => {
    const text = ["GET / HTTP/1.1", "Host: a", ...lines, "", ""].join("\r\n");
    const kept = lines.slice(dropped);
    const expected = dropped === 0 ? kept : ["traceparent: FRESH"];
    const written = request(text, {}, { next: () => bytesOf("FRESH") });
    expect(written.match(/^trace.*$/gm)?.map((line) => line.trim())).toEqual(expected);
    expect(request(text).match(/^trace.*$/gm) ?? []).toHaveLength(lines.length);
  });

  test("converts HTTP/1.0 to HTTP/1.1 and adds a Host", () => {
    expect(request("GET /x HTTP/1.0\r\n\r\n")).toBe(
      "GET /x HTTP/1.1\r\nx-forwarded-for: 1.2.3.4\r\nx-forwarded-proto: http\r\n" +
        "x-forwarded-port: 80\r\nhost: DEFAULT\r\ncdn-loop: me\r\nx-request-id: ID\r\n\r\n",
    );
  });

  test("keeps earlier Via lines, joins CDN-Loop entries in one line, and adds Via only if it is enabled", () => {
    const text =
      "GET / HTTP/1.0\r\nHost: a\r\nVia: 1.1 x\r\nCDN-Loop: y\r\nCDN-Loop:\r\nCDN-Loop: z\r\n\r\n";
    const lines = (sendsVia: boolean): string[] | null => {
      const { out, head } = parsed(text, new HeadWriter("me", sendsVia));
      const parts = { peer: PEER, freshId: bytesOf("ID"), defaultHost: bytesOf("DEFAULT") };
      writeRequestHead(out, head, parts);
      return textOf(out.target, 0, out.at).match(/^(?:via|cdn-loop):.*$/gim);
    };
    expect(lines(false)).toEqual(["Via: 1.1 x", "cdn-loop: y, z, me"]);
    expect(lines(true)).toEqual(["Via: 1.1 x", "via: 1.0 me", "cdn-loop: y, z, me"]);
  });

  test("rewrites TE to `trailers` for the next hop", () => {
    const text = "GET / HTTP/1.1\r\nHost: a\r\nConnection: TE\r\nTE: gzip;q=0.5, trailers\r\n\r\n";
    expect(request(text)).toBe(
      `GET / HTTP/1.1\r\nHost: a\r\n${OURS}te: trailers\r\nconnection: te\r\n${END}`,
    );
  });

  test.each([
    ["Via: 1.1 me", "repeated"],
    ["Via: HTTP/1.1 ME (comment)", "repeated"],
    ["Via: 1.0 a, 1.1 me", "repeated"],
    ["Via: 1.1 me2", "first"],
    ["Via: 1.1 other (me)", "first"],
    ["Via: me", "first"],
    ["CDN-Loop: me", "repeated"],
    ["CDN-Loop: other; loops=1, ME;a=b", "repeated"],
    ["CDN-Loop: me2", "first"],
    ["CDN-Loop: other me", "first"],
    ["CDN-Loop: me, me, me\r\nVia: 1.1 me, 1.1 me, 1.1 me", "repeated"],
    ["CDN-Loop: me, me\r\nCDN-Loop: ME, me", "loop"],
    ["Via: 1.1 me, 1.1 me, 2.0 me, 1.1 me", "loop"],
    ["CDN-Loop: me, b, c, d, e, f, g", "repeated"],
    ["CDN-Loop: me, b, c, d, e, f, g, h", "loop"],
    ["CDN-Loop: a, b, c, d, e, f, g, h", "first"],
  ])("classifyPass treats %j at the edge `me` as %s", (line, expected) => {
    const { out, head } = parsed(`GET / HTTP/1.1\r\nHost: a\r\n${line}\r\n\r\n`);
    expect(head.namesProxies).toBe(true);
    expect(classifyPass({ bytes: out.source, start: out.base }, head.lines, "me")).toBe(expected);
  });
});

describe("writeResponseHead", () => {
  test.each([
    [
      "drops hop-by-hop headers and headers that only the edge may set",
      "HTTP/1.1 200 OK\r\nDate: 1\r\nConnection: keep-alive, x-a\r\nX-A: 1\r\nX-Request-Id: z\r\nB: 2\r\n" +
        "Patina-Error: ROUTE_NO_APP\r\n\r\n",
      "HTTP/1.1 200 OK\r\nDate: 1\r\nB: 2\r\nvia: 1.1 me\r\nx-request-id: ID\r\n\r\n",
    ],
    [
      "keeps the PROXY_LOOP error code from a later edge",
      "HTTP/1.1 508 Loop\r\nDate: 1\r\nPatina-Error: PROXY_LOOP\r\nPatina-Error: ROUTE_NO_APP\r\n\r\n",
      "HTTP/1.1 508 Loop\r\nDate: 1\r\nPatina-Error: PROXY_LOOP\r\nvia: 1.1 me\r\nx-request-id: ID\r\n\r\n",
    ],
    [
      "converts HTTP/1.0 to HTTP/1.1",
      "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",
      "HTTP/1.1 200 OK\r\nContent-Length: 0\r\ndate: NOW\r\nvia: 1.0 me\r\nx-request-id: ID\r\n\r\n",
    ],
    [
      "keeps Upgrade on a 426",
      "HTTP/1.1 426 Up\r\nDate: 1\r\nConnection: Upgrade, X-A\r\nUpgrade: websocket\r\nX-A: 1\r\n\r\n",
      "HTTP/1.1 426 Up\r\nDate: 1\r\nUpgrade: websocket\r\nvia: 1.1 me\r\nx-request-id: ID\r\nconnection: upgrade\r\n\r\n",
    ],
    [
      "drops Upgrade from a 200",
      "HTTP/1.1 200 OK\r\nDate: 1\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n",
      "HTTP/1.1 200 OK\r\nDate: 1\r\nvia: 1.1 me\r\nx-request-id: ID\r\n\r\n",
    ],
    [
      "keeps Proxy-Authenticate on a 407",
      "HTTP/1.1 407 No\r\nDate: 1\r\nProxy-Authenticate: Basic\r\n\r\n",
      "HTTP/1.1 407 No\r\nDate: 1\r\nProxy-Authenticate: Basic\r\nvia: 1.1 me\r\nx-request-id: ID\r\n\r\n",
    ],
    [
      "drops the framing headers of a 204",
      "HTTP/1.1 204 No\r\nContent-Length: 0\r\n\r\n",
      "HTTP/1.1 204 No\r\ndate: NOW\r\nvia: 1.1 me\r\nx-request-id: ID\r\n\r\n",
    ],
  ])("%s", (_name, text, expected) => {
    expect(response(text, CONNECTION_NONE)).toBe(expected);
  });

  test("writes the edge's Connection header last", () => {
    expect(response("HTTP/1.1 200 OK\r\n\r\n", CONNECTION_CLOSE, "a: 1\r\n")).toBe(
      "HTTP/1.1 200 OK\r\ndate: NOW\r\nvia: 1.1 me\r\nx-request-id: ID\r\na: 1\r\nconnection: close\r\n\r\n",
    );
  });
});

const PEER: PeerBlock = {
  isTrusted: false,
  keepsRequestId: false,
  address: "1.2.3.4",
  listener: createListenerBlock("http", 8443),
  writesForwarded: false,
};

function parsed(text: string, out = new HeadWriter("me")): { out: HeadWriter; head: RequestHead } {
  const head = new RequestHead(LIMITS);
  out.source = bytesOf(`__${text}`);
  out.base = 2;
  out.target = new Uint8Array(20_000);
  expect(head.parse(out.source, 2, out.source.length)).toBe(DONE);
  return { out, head };
}

function request(
  text: string,
  options: Partial<PeerBlock> = {},
  traces: TraceSource | null = null,
): string {
  const { out, head } = parsed(text);
  const peer = { ...PEER, keepsRequestId: options.isTrusted ?? false, ...options };
  const freshId = bytesOf("ID");
  writeRequestHead(out, head, { peer, freshId, defaultHost: bytesOf("DEFAULT"), traces });
  return textOf(out.target, 0, out.at);
}

function response(text: string, connection: Uint8Array, addedLines = ""): string {
  const head = new ResponseHead(LIMITS);
  const out = new HeadWriter("me");
  out.source = bytesOf(text);
  out.target = new Uint8Array(20_000);
  expect(head.parse(out.source, 0, out.source.length)).toBe(DONE);
  const id = { bytes: bytesOf("ID"), start: 0, end: 2 };
  writeResponseHead(out, head, {
    id,
    connection,
    addedLines: bytesOf(addedLines),
    dates: { next: () => bytesOf("date: NOW\r\n") },
    dropsChunked: false,
  });
  return textOf(out.target, 0, out.at);
}
