/** Tests what the cache stores, and how it serves and revalidates it. */
import { randomBytes } from "node:crypto";
import { gunzipSync } from "node:zlib";
import { afterEach, describe, expect, test, vi } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { proxySection } from "../../config/config.ts";
import { STORED_WRITE_BYTES_MAX } from "../../exchange/filter.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { TRANSPORTS } from "../../testing/test-transports.ts";
import {
  FRESH,
  type Handler,
  outcomeOf,
  sending,
  skipSeconds,
  startCachedApp,
  until,
  usedStores,
} from "./cache-fixture.ts";
import { CacheFetch } from "./cache-fetch.ts";
import { BLOCK_BYTES } from "./store/layout.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

/** Responds to the first request with a stale response, and to a conditional one with a 304. */
const revalidating =
  (first: object, second: object): Handler =>
  (request, response, count) => {
    if (request.headers["if-none-match"]?.includes('"v1"') === true)
      response.writeHead(304, { etag: '"v1"', ...second }).end();
    else response.writeHead(200, { ...FRESH, age: "600", etag: '"v1"', ...first }).end(`${count}`);
  };

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("a hit has the stored headers, its age and its own request ID, and reaches no machine", async () => {
    const headers = {
      ...FRESH,
      age: "100",
      "cache-tag": "t",
      "x-two": ["1", "2"],
      "content-length": 1,
    };
    const app = await startCachedApp(stack, sending(headers), { transport });
    const [miss, hit] = [await app.get(), await app.get()];
    expect([outcomeOf(miss), outcomeOf(hit)]).toEqual(["fwd=uri-miss; stored", "hit"]);
    expect([hit.body, hit.headers.get("x-two")]).toEqual(["1", "1, 2"]);
    expect(Number(hit.headers.get("age"))).toBeGreaterThanOrEqual(100);
    expect(hit.headers.get("x-request-id")).toMatch(/^\w+$/);
    expect(hit.headers.get("x-request-id")).not.toBe(miss.headers.get("x-request-id"));
    expect([miss.headers.has("cache-tag"), hit.headers.has("cache-tag")]).toEqual([false, false]);
    expect(app.received).toHaveLength(1);
  });

  test("bodies of every size and framing are stored intact", async () => {
    const all = randomBytes(STORED_WRITE_BYTES_MAX * 5 + 7);
    const handler: Handler = ({ url = "" }, response) => {
      const body = all.subarray(0, parseInt(url.slice(1)));
      response.writeHead(200, {
        ...FRESH,
        ...(url.endsWith("l") && { "content-length": body.length }),
      });
      for (let at = 0; at < body.length; at += 50_000)
        response.write(body.subarray(at, at + 50_000));
      response.end();
    };
    const app = await startCachedApp(stack, handler, { transport });
    for (const size of [0, 1, STORED_WRITE_BYTES_MAX, STORED_WRITE_BYTES_MAX + 1, all.length]) {
      for (const target of [`/${size}l`, `/${size}c`]) {
        const [miss, hit] = [await app.get({}, target), await app.get({}, target)];
        const isIntact = [miss, hit].every(({ bytes }) => bytes.equals(all.subarray(0, size)));
        expect([target, outcomeOf(hit), isIntact]).toEqual([target, "hit", true]);
      }
    }
    const range = await app.get(
      { range: `bytes=100-${STORED_WRITE_BYTES_MAX * 3}` },
      `/${all.length}c`,
    );
    expect(range.bytes.equals(all.subarray(100, STORED_WRITE_BYTES_MAX * 3 + 1))).toBe(true);
  });

  test("a compressed variant is stored, and is served only to clients that accept it", async () => {
    const text = "patina ".repeat(1_000);
    const handler: Handler = (_request, response) =>
      response.writeHead(200, { ...FRESH, "content-type": "text/plain", etag: '"v1"' }).end(text);
    const app = await startCachedApp(stack, handler, {
      transport,
      settings: { compression: true },
    });
    const gzip = { "accept-encoding": "gzip" };
    await app.get(gzip);
    const hit = await app.get(gzip);
    expect([outcomeOf(hit), gunzipSync(hit.bytes).toString()]).toEqual(["hit", text]);
    expect(hit.headers.get("content-length")).toBe(`${hit.bytes.length}`);
    const plain = await app.get();
    expect([outcomeOf(plain).split(";")[0], plain.body]).toEqual(["fwd=vary-miss", text]);
    expect(outcomeOf(await app.get({ ...gzip, range: "bytes=0-1" }))).toBe("fwd=bypass");
    expect((await app.get({ ...gzip, "if-none-match": 'W/"v1"' })).status).toBe(304);
  });

  test("a 304 renews a stale entry and updates its headers", async () => {
    const handler = revalidating({ "x-old": "1", "x-both": "1" }, { ...FRESH, "x-both": "2" });
    const app = await startCachedApp(stack, handler, { transport });
    await app.get();
    const renewed = await app.get({ "if-none-match": '"other"' });
    expect(app.received[1]?.headers["if-none-match"]).toBe('"v1"');
    expect([renewed.status, outcomeOf(renewed)]).toEqual([200, "fwd=stale; fwd-status=304"]);
    const hit = await app.get();
    const values = [hit.body, hit.headers.get("x-old"), hit.headers.get("x-both")];
    expect([outcomeOf(hit), ...values]).toEqual(["hit", "1", "1", "2"]);
  });

  test("stale-while-revalidate serves the stale entry during one background refresh", async () => {
    const stale = { "cache-control": "max-age=600, stale-while-revalidate=600", age: "600" };
    const app = await startCachedApp(stack, sending(stale), { transport });
    await app.get();
    app.handler = sending(FRESH);
    const held = app.hold();
    expect(await app.bodies({ range: "bytes=0-0" }, {}, {})).toBe("1 1 1");
    await until(() => held.length > 0);
    expect(app.received.map(({ headers }) => headers.range)).toEqual([undefined, undefined]);
    held[0]?.();
    await expect.poll(() => app.bodies({}), { timeout: 20_000 }).toBe("2");
    expect(app.received).toHaveLength(2);
  });

  test("stale-if-error replaces a server error and a lost connection, but not a 404", async () => {
    const stale = { "cache-control": "max-age=600, stale-if-error=600", age: "600" };
    const app = await startCachedApp(stack, sending(stale), { transport });
    await app.get();
    app.handler = sending({}, 503);
    const replaced = await app.get({ accept: "text/html" });
    expect([replaced.body, outcomeOf(replaced)]).toEqual(["1", "fwd=stale; fwd-status=503"]);
    app.handler = (request) => request.socket.destroy();
    expect((await app.get({ accept: "text/html" })).body).toBe("1");
    app.handler = sending({}, 404);
    expect((await app.get()).status).toBe(404);
    app.handler = sending({}, 503);
    expect((await app.get()).status).toBe(503);
  });

  test("a successful unsafe request purges its URL and its Location", async () => {
    const app = await startCachedApp(stack, sending(FRESH), { transport });
    const targets = ["/", "/moved", "/other"];
    for (const target of targets) await app.get({}, target);
    app.handler = sending({}, 400);
    await app.route.ask("/other", { body: "x" });
    app.handler = sending({ location: "/moved" }, 303);
    await app.route.ask("/", { body: "x" });
    const outcomes: string[] = [];
    for (const target of targets) outcomes.push(outcomeOf(await app.get({}, target)));
    expect(outcomes).toEqual(["fwd=uri-miss", "fwd=uri-miss", "hit"]);
  });

  test("a truncated response is not stored, with any framing", async () => {
    const app = await startCachedApp(stack, sending({}), { transport });
    const head = "HTTP/1.1 200 OK\r\ncache-control: max-age=600\r\n";
    const rests = [
      "content-length: 9\r\n\r\nx",
      "transfer-encoding: chunked\r\n\r\n1\r\nx\r\n",
      "\r\nx",
    ];
    for (const rest of rests) {
      app.handler = (request) => request.socket.end(head + rest);
      const client = await stack.client(app.route.edges[0]!);
      client.write("GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n");
      await client.closed();
      app.handler = sending({});
      expect(outcomeOf(await app.get())).toBe("fwd=uri-miss");
    }
  });
});

test.each([
  ["no freshness", { "last-modified": "Wed, 01 Jan 2020 00:00:00 GMT" }, 200],
  ["only public", { "cache-control": "public", etag: '"v"' }, 200],
  ["private", { "cache-control": "max-age=600, PRIVATE" }, 200],
  ["private with a field name", { "cache-control": 'max-age=600, private="x"' }, 200],
  ["no-store", { "cache-control": ["max-age=600", "no-store"] }, 200],
  ["no-cache", { "cache-control": "max-age=600, no-cache" }, 200],
  ["Set-Cookie", { ...FRESH, "set-cookie": "session=1" }, 200],
  ["a private CDN-Cache-Control", { ...FRESH, "cdn-cache-control": "private" }, 200],
  ["Vary: *", { ...FRESH, vary: "accept, *" }, 200],
  ["Vary: X-Forwarded-For", { ...FRESH, vary: "X-Forwarded-For" }, 200],
  ["too many tags", { ...FRESH, "cache-tag": "t,".repeat(1_001) }, 200],
  ["the status 429", FRESH, 429],
  ["the status 431", FRESH, 431],
])("a response with %s is not reused", async (_name, headers, status) => {
  const app = await startCachedApp(stack, sending(headers, status));
  expect(await app.bodies({}, {})).toBe("1 2");
});

test("an app without the setting is not cached, and gets no Cache-Status", async () => {
  const app = await startCachedApp(stack, sending(FRESH), { settings: { cache: false } });
  expect(await app.bodies({})).toBe("1");
  const second = await app.get();
  expect([second.body, second.headers.has("cache-status")]).toEqual(["2", false]);
});

test("an operator cannot turn the cache on for all apps", () => {
  expect(() => proxySection.parse({ app_defaults: { cache: true } })).toThrow("set it on the app");
});

test("an entry expires with its lifetime, and after seven days at the latest", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  await app.get();
  await skipSeconds(300);
  expect(await app.bodies({})).toBe("1");
  await skipSeconds(300);
  app.handler = sending({ "cache-control": "max-age=9999999, stale-while-revalidate=9999999" });
  const renewed = (await app.get()).body;
  expect(renewed).not.toBe("1");
  await skipSeconds(6 * 86_400);
  expect(await app.bodies({})).toBe(renewed);
  await skipSeconds(86_400);
  expect(await app.bodies({})).not.toBe(renewed);
});

test.each([
  "max-age=60",
  "max-age=60, stale-if-error=60, stale-while-revalidate=60",
  "max-age=60, stale-if-error=6000, stale-while-revalidate=6000, must-revalidate",
])("an entry with %s is not served ten minutes later, even after an error", async (control) => {
  const app = await startCachedApp(
    stack,
    sending({ "cache-control": control, age: "600", etag: '"v"' }),
  );
  await app.get();
  app.handler = sending({}, 503);
  expect((await app.get()).status).toBe(503);
});

test.each([
  ["a cookie", { ...FRESH, "set-cookie": "session=ada" }],
  ["private", { "cache-control": "private, max-age=600" }],
])("a 304 with %s reaches its client, and ends the entry", async (_name, second) => {
  const app = await startCachedApp(stack, revalidating({}, second));
  await app.get();
  const own = await app.get();
  const cookie = "set-cookie" in second ? second["set-cookie"] : undefined;
  expect([own.body, own.headers.get("set-cookie")]).toEqual(["1", cookie]);
  const next = await app.get();
  expect([next.body, next.headers.has("set-cookie")]).toEqual(["3", false]);
});

test.each([
  ["another ETag", { ...FRESH, etag: '"v2"' }],
  ["a new Vary", { ...FRESH, vary: "cookie" }],
])("after a 304 with %s, the complete response is fetched", async (_name, second) => {
  const app = await startCachedApp(stack, revalidating({}, second));
  expect(await app.bodies({}, {})).toBe("1 3");
});

const [OLDER, NEWER] = ["Mon, 01 Jun 2020 00:00:00 GMT", "Tue, 02 Jun 2020 00:00:00 GMT"];

test.each([
  ["the same date", { "last-modified": NEWER }, "1 1"],
  ["an older date", { "last-modified": OLDER }, "1 3"],
  ["no validator", {}, "1 3"],
  ["an ETag", { "last-modified": NEWER, etag: '"v"' }, "1 3"],
])("an entry with only a date and a 304 with %s yield %j, %s", async (_name, second, bodies) => {
  const app = await startCachedApp(stack, (request, response, count) => {
    if (request.headers["if-modified-since"] !== undefined) response.writeHead(304, second).end();
    else sending({ ...FRESH, age: "600", "last-modified": NEWER })(request, response, count);
  });
  expect(await app.bodies({}, {})).toBe(bodies);
});

test("a response without a lifetime is not stored if its only validator is a date", async () => {
  const headers = { "cache-control": "no-cache, max-age=0", "last-modified": NEWER };
  const app = await startCachedApp(stack, sending(headers));
  await app.bodies({}, {});
  expect(app.received[1]?.headers["if-modified-since"]).toBeUndefined();
});

test("Cache-Status does not report a body of unknown size as stored", async () => {
  const app = await startCachedApp(stack, (_request, response) => {
    response.writeHead(200, FRESH).end(Buffer.alloc(9 * 2 ** 20));
  });
  expect(outcomeOf(await app.get())).toBe("fwd=uri-miss; detail=storing");
});

test("304s cannot grow a stored head without limit", async () => {
  const app = await startCachedApp(stack, (request, response, count) => {
    const added = Object.fromEntries(
      Array.from({ length: 90 }, (_, at) => [`x-${count}-${at}`, "1"]),
    );
    revalidating({}, { ...added, age: "600" })(request, response, count);
  });
  expect(await app.bodies({}, {}, {}, {})).toBe("1 1 1 5");
});

test("a URL whose complete response is not cacheable is fetched in the background only once", async () => {
  const app = await startCachedApp(stack, ({ headers }, response) => {
    const isConditional = headers["if-none-match"] !== undefined;
    response.writeHead(isConditional ? 304 : 200, isConditional ? FRESH : {}).end();
  });
  const ended = vi.spyOn(CacheFetch.prototype, "onEnd");
  await app.get({ "if-none-match": '"v"' });
  await until(() => ended.mock.calls.length === 2);
  await app.bodies({ "if-none-match": '"v"' }, { "if-none-match": '"v"' });
  expect(app.received).toHaveLength(4);
});

test("a header that resembles Content-Length does not disturb the memory accounting", async () => {
  const app = await startCachedApp(stack, sending({ ...FRESH, content_length: "x" }));
  expect(await app.bodies({}, {})).toBe("1 1");
});

test("a cached range has only the digest that is defined for the complete representation", async () => {
  const names = [
    "content-md5",
    "repr-digest",
    "x-amz-checksum-crc64nvme",
    "x-amz-checksum-type",
    "x-goog-hash",
    "x-ms-content-crc64",
  ];
  const checksums = Object.fromEntries(names.map((name) => [name, "1"]));
  const app = await startCachedApp(stack, (_request, response) =>
    response.writeHead(200, { ...FRESH, ...checksums }).end("0123456789"),
  );
  await app.get();
  const [range, complete] = [await app.get({ range: "bytes=2-4" }), await app.get()];
  expect([range.body, app.received.length]).toEqual(["234", 1]);
  expect(names.filter((name) => range.headers.has(name))).toEqual(["repr-digest"]);
  expect(names.filter((name) => complete.headers.has(name))).toEqual(names);
});

test("conditions and ranges are evaluated against the entry", async () => {
  const modified = "Wed, 01 Jan 2020 00:00:00 GMT";
  const app = await startCachedApp(stack, (_request, response) =>
    response
      .writeHead(200, { ...FRESH, etag: '"v1"', "last-modified": modified })
      .end("0123456789"),
  );
  await app.get();
  const cases: [Record<string, string>, string][] = [
    [{ "if-none-match": '"x", W/"v1"' }, "304 "],
    [{ "if-none-match": "*" }, "304 "],
    [{ "if-none-match": '"x"', "if-modified-since": modified }, "200 0123456789"],
    [{ "if-modified-since": modified }, "304 "],
    [{ "if-modified-since": "Tue, 31 Dec 2019 00:00:00 GMT" }, "200 0123456789"],
    [{ "if-modified-since": "2030" }, "200 0123456789"],
    [{ range: "bytes=2-4" }, "206 234 bytes 2-4/10"],
    [{ range: "bytes=8-99" }, "206 89 bytes 8-9/10"],
    [{ range: "bytes=-3" }, "206 789 bytes 7-9/10"],
    [{ range: "bytes=7-" }, "206 789 bytes 7-9/10"],
    [{ range: "bytes=10-" }, "416  bytes */10"],
    [{ range: "bytes=-0" }, "416  bytes */10"],
    [{ range: "bytes=4-2" }, "200 0123456789"],
    [{ range: "bytes=0-1,3-4" }, "200 0123456789"],
    [{ range: "bytes=0-0", "if-range": '"v1"' }, "206 0 bytes 0-0/10"],
    [{ range: "bytes=0-0", "if-range": modified }, "206 0 bytes 0-0/10"],
    [{ range: "bytes=0-0", "if-range": 'W/"v1"' }, "200 0123456789"],
    [{ range: "bytes=0-0", "if-none-match": '"v1"' }, "304 "],
  ];
  for (const [headers, expected] of cases) {
    const { status, body, headers: received } = await app.get(headers);
    const parts = [status, body, ...[received.get("content-range") ?? []].flat()];
    expect([headers, parts.join(" ")]).toEqual([headers, expected]);
  }
  expect(app.received).toHaveLength(1);
});

test.each([
  [{ range: "bytes=0-0" }, 206],
  [{ "if-none-match": '"v1"' }, 304],
])(
  "a miss with %j is forwarded unchanged, and fills the cache in the background",
  async (headers, status) => {
    const app = await startCachedApp(stack, (request, response) => {
      if (request.headers.range !== undefined)
        response.writeHead(206, { ...FRESH, "content-range": "bytes 0-0/3" }).end("a");
      else response.writeHead(request.headers["if-none-match"] ? 304 : 200, FRESH).end("abc");
    });
    expect((await app.get(headers)).status).toBe(status);
    await until(() => app.received.length === 2);
    expect([await app.bodies({}), app.received.length]).toEqual(["abc", 2]);
  },
);

test("a client's Cache-Control can demand a newer response or forbid the upstream", async () => {
  const app = await startCachedApp(stack, sending({ ...FRESH, age: "100" }));
  expect((await app.get({ "cache-control": "only-if-cached" })).status).toBe(504);
  const controls = ["", "only-if-cached", "max-age=500", "no-cache", "max-age=50", "min-fresh=550"];
  const requests = [...controls, "no-store", ""].map((value) => ({ "cache-control": value }));
  expect(await app.bodies(...requests)).toBe("1 1 1 2 3 4 5 4");
});

test("HEAD, pipelined and HTTP/1.0 requests are served from one entry", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  const client = await stack.client(app.route.edges[0]!);
  const lines = ["HEAD / HTTP/1.1", "GET / HTTP/1.1", "HEAD / HTTP/1.1", "GET / HTTP/1.0"];
  client.write(lines.map((line) => `${line}\r\nhost: a.test\r\n\r\n`).join(""));
  const seen: string[] = [];
  for (const line of lines) {
    const response = await client.response({ isHead: line.startsWith("HEAD") });
    seen.push(`${outcomeOf(response)}:${response.body}`);
  }
  expect(seen).toEqual(["fwd=uri-miss:", "fwd=uri-miss; stored:2", "hit:", "hit:2"]);
  expect(await client.ended()).toHaveLength(0);
});

test("a response above the size limit streams through and leaves no memory reserved", async () => {
  const body = Buffer.alloc(9 * 2 ** 20, "x");
  const app = await startCachedApp(stack, ({ url }, response) => {
    response.writeHead(200, {
      ...FRESH,
      ...(url === "/length" && { "content-length": body.length }),
    });
    response.end(body);
  });
  for (const target of ["/length", "/chunked"]) {
    const client = await stack.client(app.route.edges[0]!);
    client.write(`GET ${target} HTTP/1.0\r\nhost: a.test\r\n\r\n`);
    expect((await client.ended()).subarray(-body.length).equals(body)).toBe(true);
  }
  // Only the app's partition remains.
  expect(usedStores()[0]?.shared.measureBytes()).toBe(BLOCK_BYTES);
});

test("a hit is served while the app has no running machine, and does not start one", async () => {
  const edge = await TestEdge.start(stack);
  const port = await stack.http((_request, response) => response.writeHead(200, FRESH).end("1"));
  const settings = settingsRow({ cache: true, auto_start_machines: true });
  edge.apply([hostnameRow(), settings, ...machineRows("a1", { port, node: "worker" })]);
  expect(outcomeOf(await edge.ask())).toBe("fwd=uri-miss; stored");
  edge.apply(machineRows("a1", { port, node: "worker", state: "stopped" }));
  expect([outcomeOf(await edge.ask()), edge.wakes]).toEqual(["hit", []]);
});
