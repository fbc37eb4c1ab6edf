/** Tests concurrent misses, slow clients, and purges that overlap a fetch. */
import { randomBytes } from "node:crypto";
import { afterEach, describe, expect, test, vi } from "vitest";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { LoadShedder } from "../../exchange/core/load-shedder.ts";
import { StoredSender } from "../../exchange/response/stored-sender.ts";
import { ClientConnection } from "../../http1/client-connection.ts";
import { TestStack } from "../../testing/test-stack.ts";
import {
  FRESH,
  type Handler,
  outcomeOf,
  purge,
  sending,
  skipSeconds,
  startCachedApp,
  until,
  usedStores,
  watchWaiters,
} from "./cache-fixture.ts";
import { WAIT_MS_MAX } from "./pending-response.ts";
import { PurgeOutbox } from "./purge-channel.ts";
import { EntryWriter } from "./store/entry-writer.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const GET = "GET / HTTP/1.1\r\nhost: a.test\r\n\r\n";
const times = <Value>(length: number, create: (index: number) => Value): Value[] =>
  Array.from({ length }, (_, index) => create(index));

test("1,000 concurrent misses cause one upstream request", async () => {
  // The first connection stays silent until the last one is open.
  const app = await startCachedApp(stack, sending(FRESH), { proxy: { head_timeout_ms: 180_000 } });
  const [held, waiters] = [app.hold(), watchWaiters()];
  const clients = [];
  for (let left = 1_000; left > 0; left -= 1) clients.push(await stack.client(app.route.edges[0]!));
  for (const client of clients) client.write(GET);
  await waiters(999);
  await until(() => held.length === 1);
  held[0]?.();
  const responses = await Promise.all(clients.map((client) => client.response()));
  expect(new Set(responses.map(({ body }) => body))).toEqual(new Set(["1"]));
  expect(responses.filter((one) => outcomeOf(one) === "fwd=miss; collapsed")).toHaveLength(999);
  expect(app.received).toHaveLength(1);
});

test.each([
  ["is private", sending({ "cache-control": "private" })],
  ["is a private 304", sending({ "cache-control": "private" }, 304)],
  ["must always be revalidated", sending({ "cache-control": "max-age=0", etag: '"v"' })],
  ["is too large", sending({ ...FRESH, "content-length": 2 ** 30 })],
  ["is a replay", sending({ "fly-replay": "app=b" }, 409)],
])(
  "if the first response %s, the waiters and later requests do not queue",
  async (_name, handler) => {
    const app = await startCachedApp(stack, handler);
    app.route.configure({ replay_from: ["a"] }, "b");
    const [held, waiters] = [app.hold(), watchWaiters()];
    const send = async () => (await stack.client(app.route.edges[0]!)).write(GET);
    await Promise.all(times(5, send));
    await waiters(4);
    await until(() => held.length === 1);
    held[0]?.();
    await until(() => held.length === 5);
    await Promise.all(times(3, send));
    await until(() => held.length === 8);
    expect(app.received).toHaveLength(8);
  },
);

test("a waiter never receives a response with a cookie, or for another variant", async () => {
  const app = await startCachedApp(stack, ({ headers }, response) => {
    const cookie = headers["x-user"] === "ada" && { "set-cookie": "session=ada" };
    response.writeHead(200, { ...FRESH, vary: "x-language", ...cookie });
    response.end(String(headers["x-language"]));
  });
  const respond = app.handler;
  const waiters = watchWaiters();
  let waiting = 0;
  for (const [target, user] of [
    ["/cookie", "ada"],
    ["/vary", "bob"],
  ] as const) {
    const held = app.hold();
    const first = app.get({ "x-user": user, "x-language": "en" }, target);
    await until(() => held.length === 1);
    const others = ["en", "de", "de"].map((language) =>
      app.get({ "x-language": language }, target),
    );
    await waiters((waiting += 3));
    app.handler = respond;
    held[0]?.();
    await first;
    const seen = (await Promise.all(others)).map(
      ({ body, headers }) => headers.get("set-cookie") ?? body,
    );
    expect(seen).toEqual(["en", "de", "de"]);
  }
  expect(app.received.filter(({ url }) => url === "/vary")).toHaveLength(2);
});

test.each([
  ["a range", {}, { range: "bytes=0-0" }],
  ["a conditional request", {}, { "if-none-match": '"v"' }],
  ["a request after a conditional one", { "if-none-match": '"v"' }, {}],
  ["an authorized request", { authorization: "ada" }, { authorization: "bob" }],
])("%s does not wait for another request's fetch", async (_name, first, second) => {
  const app = await startCachedApp(stack, sending({}));
  const held = app.hold();
  watchWaiters();
  const responses = [app.get(first)];
  await until(() => held.length === 1);
  responses.push(app.get(second));
  await until(() => held.length === 2);
  for (const respond of held) respond();
  expect((await Promise.all(responses)).map(({ body }) => body)).toEqual(["1", "2"]);
});

test("requests do not wait for each other after one uncacheable response, however long ago", async () => {
  const app = await startCachedApp(stack, sending({}));
  await app.get();
  await skipSeconds(3_600);
  const held = app.hold();
  watchWaiters();
  const responses = times(2, () => app.get());
  await until(() => held.length === 2);
  for (const respond of held) respond();
  expect(await Promise.all(responses)).toHaveLength(2);
});

test("a waiter for another variant is forwarded as soon as the head has arrived", async () => {
  const ends: (() => void)[] = [];
  const app = await startCachedApp(stack, ({ headers }, response) => {
    response.writeHead(200, { ...FRESH, vary: "x-language" }).write(String(headers["x-language"]));
    ends.push(() => response.end());
  });
  const [respond, held, waiters] = [app.handler, app.hold(), watchWaiters()];
  const responses = [app.get({ "x-language": "en" })];
  await until(() => held.length === 1);
  responses.push(app.get({ "x-language": "en" }), app.get({ "x-language": "de" }));
  await waiters(2);
  app.handler = respond;
  held[0]?.();
  await until(() => ends.length === 2);
  for (const end of ends) end();
  expect((await Promise.all(responses)).map(({ body }) => body)).toEqual(["en", "en", "de"]);
  expect(app.received).toHaveLength(2);
});

test("if the fetching client disconnects, one waiter takes over", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  const [held, waiters] = [app.hold(), watchWaiters()];
  const first = await stack.client(app.route.edges[0]!);
  first.write(GET);
  await until(() => held.length === 1);
  const others = times(4, () => app.get());
  await waiters(4);
  first.socket.resetAndDestroy();
  await waiters(7);
  await until(() => held.length === 2);
  held[1]?.();
  expect((await Promise.all(others)).map(({ body }) => body)).toEqual(["2", "2", "2", "2"]);
});

test("waiters go to the machine themselves if the first response takes too long", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  const [held, waiters] = [app.hold(), watchWaiters()];
  const all = times(3, () => app.get());
  await waiters(2);
  vi.mocked(setTimeout).mock.calls.find(([, ms]) => ms === WAIT_MS_MAX)?.[0]();
  await until(() => held.length === 3);
  for (const respond of held) respond();
  expect((await Promise.all(all)).map(({ status }) => status)).toEqual([200, 200, 200]);
});

describe.each([
  ["its app", { response_timeout_ms: "5s" }],
  ["its rule", { routes: [{ response_timeout_ms: "5s" }] }],
])("a waiter with the response timeout of %s", (_name, settings) => {
  test("times out with the fetch, instead of starting over", async () => {
    const app = await startCachedApp(stack, sending(FRESH), { settings });
    const [held, waiters] = [app.hold(), watchWaiters()];
    const responses = [app.get(), app.get()];
    await waiters(1);
    await until(() => held.length === 1);
    await skipSeconds(6);
    expect((await Promise.all(responses)).map(({ status }) => status)).toEqual([504, 504]);
    expect(app.received).toHaveLength(1);
  });

  test("goes to the machine itself if the shared body is slow", async () => {
    const app = await startCachedApp(stack, sending(FRESH), { settings });
    watchWaiters();
    app.handler = (_request, response) => void response.writeHead(200, FRESH).write("slow");
    (await stack.client(app.route.edges[0]!)).write(GET);
    await until(() => app.received.length === 1);
    app.handler = sending(FRESH);
    expect((await app.get()).body).toBe("2");
  });
});

test("clients that do not read delay no other client, and receive their body intact after a purge", async () => {
  const bodies = times(2, () => randomBytes(8 * 2 ** 20));
  const app = await startCachedApp(stack, (_request, response, count) =>
    response.writeHead(200, { ...FRESH, "content-length": 8 * 2 ** 20 }).end(bodies[count - 1]),
  );
  const stall = async () => {
    const client = await stack.client(app.route.edges[0]!);
    client.socket.pause().write(GET);
    return client;
  };
  const [commit, start] = [
    vi.spyOn(EntryWriter.prototype, "commit"),
    vi.spyOn(StoredSender.prototype, "start"),
  ];
  await stall();
  await until(() => commit.mock.calls.length === 1);
  const [reading, leaving] = [await stall(), await stall()];
  await until(() => start.mock.calls.length === 2);
  expect((await app.get()).bytes.equals(bodies[0]!)).toBe(true);
  const { shared } = usedStores()[0]!;
  shared.purgeEverything();
  expect((await app.get()).bytes.equals(bodies[1]!)).toBe(true);
  expect(shared.measureBytes()).toBeGreaterThan(16 * 2 ** 20);
  leaving.socket.resetAndDestroy();
  reading.socket.resume();
  expect((await reading.response()).bytes.equals(bodies[0]!)).toBe(true);
  await until(() => shared.measureBytes() < 9 * 2 ** 20);
});

test("a large response bypasses the cache while slow clients hold the app's allowance", async () => {
  const body = Buffer.alloc(8 * 2 ** 20, "x");
  const app = await startCachedApp(stack, (_request, response) =>
    response.writeHead(200, { ...FRESH, "content-length": body.length }).end(body),
  );
  const start = vi.spyOn(StoredSender.prototype, "start");
  const clients = [];
  // The app's allowance is 96 MiB.
  for (let count = 1; count <= 11; count += 1) {
    await app.get({}, `/${count}`);
    clients.push(await stack.client(app.route.edges[0]!));
    clients
      .at(-1)
      ?.socket.pause()
      .write(GET.replace("/", `/${count}`));
    await until(() => start.mock.calls.length === count);
  }
  await app.get();
  const forwarded = await app.get();
  expect([outcomeOf(forwarded), forwarded.bytes.length]).toEqual(["fwd=bypass", body.length]);
  clients[0]?.socket.resetAndDestroy();
  await expect.poll(async () => outcomeOf(await app.get()), { timeout: 20_000 }).toBe("hit");
});

test.each([
  ["has a Content-Length", { "content-length": 4_000 }, false],
  ["has a Content-Length and arrives in parts", { "content-length": 4_000 }, true],
  ["is chunked", {}, true],
  ["is compressed by the edge", { "content-type": "text/plain" }, true],
])(
  "a response that %s is stored before its last bytes are sent, so that the next request hits on any thread",
  async (_title, headers, isSplit) => {
    const rest = Promise.withResolvers<void>();
    const half = "x".repeat(2_000);
    const handler: Handler = (_request, response) => {
      response.writeHead(200, { ...FRESH, ...headers });
      if (!isSplit) return void response.end(half + half);
      response.write(half);
      void rest.promise.then(() => response.end(half));
    };
    const app = await startCachedApp(stack, handler, { settings: { compression: true } });
    const commit = vi.spyOn(EntryWriter.prototype, "commit");
    const write = vi.spyOn(ClientConnection.prototype, "write");
    const response = app.get({ "accept-encoding": "gzip" });
    await until(() => write.mock.calls.length > 0);
    rest.resolve();
    expect((await response).headers.has("content-encoding")).toBe("content-type" in headers);
    expect(commit).toHaveBeenCalledOnce();
    expect(commit.mock.invocationCallOrder[0]).toBeLessThan(write.mock.invocationCallOrder.at(-1)!);
  },
);

test("pipelined hits that overflow the socket's buffer arrive intact", async () => {
  const body = randomBytes(100_000);
  const app = await startCachedApp(stack, (_request, response) =>
    response.writeHead(200, { ...FRESH, "content-length": body.length }).end(body),
  );
  await app.get();
  const hasAddon = socketsAddonPath() !== undefined;
  const writes = vi.spyOn(ClientConnection.prototype, "writePair");
  const client = await stack.client(app.route.edges[0]!);
  client.socket.pause().write(`${GET.repeat(150)}GET / HTTP/1.0\r\nhost: a.test\r\n\r\n`);
  await until(() => writes.mock.results.some(({ value }) => value === false) || !hasAddon);
  // Freed blocks are poisoned, so a socket that still referred to them would send poison.
  purge("url", "a.test/");
  client.socket.resume();
  const bodies = (await client.ended())
    .toString("latin1")
    .split(/HTTP\/1\.1 200 OK\r\n[^]*?\r\n\r\n/);
  expect(bodies.filter((one) => one === body.toString("latin1"))).toHaveLength(151);
});

describe.each([
  ["all", ""],
  ["url", "a.test/page?q"],
  ["url", "/page?q"],
  ["prefix", "a.test/pa"],
  ["prefix", "/pa"],
  ["tag", "NEWS"],
] as const)("a purge of %s %s", (kind, value) => {
  const TAGGED = { ...FRESH, "cache-tag": "home, News" };
  const PAGE = "/page?q";

  test("removes every variant, and only the entries of its app that it names", async () => {
    const app = await startCachedApp(stack, sending({ ...TAGGED, vary: "x-language" }));
    const ask = async () => [
      outcomeOf(await app.get({}, PAGE)),
      outcomeOf(await app.get({ "x-language": "de", host: "a.test:8080" }, PAGE)),
    ];
    await ask();
    app.handler = sending(FRESH);
    await app.get({}, "/other");
    purge(kind, value, "b");
    expect(await ask()).toEqual(["hit", "hit"]);
    purge(kind, value);
    expect(await ask()).not.toContain("hit");
    expect(outcomeOf(await app.get({}, "/other")) === "hit").toBe(kind !== "all");
    expect(await ask()).toEqual(["hit", "hit"]);
  });

  test("keeps a response that was being fetched from being stored or shared", async () => {
    const app = await startCachedApp(stack, sending(TAGGED));
    const held = app.hold();
    const before = app.get({}, PAGE);
    await until(() => held.length === 1);
    purge(kind, value);
    const after = app.get({}, PAGE);
    await until(() => held.length === 2);
    held[1]?.();
    expect((await after).body).toBe("2");
    held[0]?.();
    expect([(await before).body, (await app.get({}, PAGE)).body]).toEqual(["1", "2"]);
  });

  test.each([304, 503])("keeps an entry from being served after a %d", async (status) => {
    const control = "max-age=600, stale-if-error=600";
    const stale = { ...TAGGED, "cache-control": control, age: "600", etag: '"v"' };
    const app = await startCachedApp(stack, sending(stale));
    await app.get({}, PAGE);
    app.handler = sending({}, status);
    const held = app.hold();
    const response = app.get({}, PAGE);
    await until(() => held.length === 1);
    purge(kind, value);
    app.handler = sending(FRESH);
    held[0]?.();
    expect((await response).body).toBe(status === 304 ? "3" : "2");
  });
});

test("a process that no longer receives purges bypasses its cache", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  await app.get();
  const outbox = new PurgeOutbox(usedStores()[0]?.shared.table.memory);
  outbox.send({ kind: "suspend" });
  expect(await app.bodies({}, {})).toBe("2 3");
  outbox.send({ kind: "reset" });
  expect(await app.bodies({}, {})).toBe("4 4");
});

test("during overload, one app's hits are served and cause no rejections for another app", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  await app.get();
  const shedder = new LoadShedder({ loopDelayMs: 100, exemptPaths: [] }, (route) => route);
  const { count } = LoadShedder.prototype;
  vi.spyOn(LoadShedder.prototype, "count").mockImplementation((one) => count.call(shedder, one));
  const client = await stack.client(app.route.edges[0]!);
  for (let tick = 0; tick < 5; tick += 1) {
    client.write(GET.repeat(200));
    for (let left = 200; left > 0; left -= 1) expect((await client.response()).body).toBe("1");
    for (let left = 100; left > 0; left -= 1) shedder.count({ route: "b.test" });
    shedder.tick(400);
  }
  expect([shedder.sheds("a.test"), shedder.sheds("b.test")]).toEqual([true, false]);
});
