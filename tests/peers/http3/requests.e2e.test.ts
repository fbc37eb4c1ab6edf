/** Tests requests and responses over HTTP/3, with clients that we did not write. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { ProcessLimits } from "#proxy/exchange/core/process-limits.ts";
import { UsageReader } from "#proxy/usage/usage-reader.ts";
import { LARGE_UPLOAD_BYTES } from "#proxy/http3/large-uploads.ts";
import { SUSPENSION_COLUMN, suspensionRowId } from "#model/rows/suspensions.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { APP } from "#proxy/usage/usage-counters.ts";
import { HTTP3_CLIENTS } from "./clients.ts";
import { POLL, seenBy, useHttp3Edges } from "./test-edges.ts";
import { LossyRelay } from "./lossy-relay.ts";

const { certificates, clientOf, start } = await useHttp3Edges();

for (const name of HTTP3_CLIENTS) {
  describe(`over HTTP/3 from ${name}`, needs(name), () => {
    test("a GET request reaches the machine without a body, and with the forwarding headers", async () => {
      const connection = await (await start()).connect(name);
      const headers = { "x-forwarded-for": "192.0.2.1", cookie: "a=1" };
      const response = await connection.fetch({ path: "/path?q=1", headers });
      expect(response).toMatchObject({ status: 200, headers: { "x-machine": "m" } });
      expect(response.headers).not.toHaveProperty("connection");
      expect(seenBy(response)).toMatchObject({
        url: "/path?q=1",
        headers: { cookie: "a=1", "x-forwarded-for": "127.0.0.1", "x-forwarded-proto": "https" },
      });
      expect(seenBy(response).headers).not.toHaveProperty("transfer-encoding");
    });

    test("a rule's listeners match the scheme, address and port of the HTTPS listener", async () => {
      const { connect, edge } = await start();
      const listeners = {
        scheme: "https",
        address: "127.0.0.1",
        port: edge.portByListener.get("HTTPS"),
      };
      edge.apply([settingsRow({ routes: [{ listeners, respond: { status: 418 } }] })]);
      expect((await (await connect(name)).fetch({ path: "/" })).status).toBe(418);
    });

    test("bodies of every size arrive intact in both directions, with and without a length", async () => {
      const connection = await (await start()).connect(name);
      for (const length of [1, 1_201, 16_385, 65_536, 300_000]) {
        const body = randomBytes(length);
        for (const headers of [{}, { "content-length": String(length) }]) {
          expect((await connection.fetch({ body, headers })).body.equals(body)).toBe(true);
        }
      }
    });

    test("trailers pass in both directions", async () => {
      const machine: RequestListener = (request, response) => {
        request.resume().on("end", () => {
          response.write(Buffer.alloc(100_000));
          response.addTrailers({ "X-Sum": `${request.trailers["x-sum"]} back` });
          response.end();
        });
      };
      const connection = await (await start({ machine })).connect(name);
      const { body, trailers } = await connection.fetch({ body: "x", trailers: { "x-sum": "7" } });
      expect([body.length, trailers]).toEqual([100_000, { "x-sum": "7 back" }]);
    });

    test("a request and its response stream at the same time", async () => {
      const machine: RequestListener = (request, response) => void request.pipe(response);
      const connection = await (await start({ machine })).connect(name);
      const stream = await connection.open({ method: "POST", hasBody: true });
      await stream.write("one");
      expect((await stream.response()).status).toBe(200);
      expect(String((await stream.read(3)).body)).toBe("one");
      await stream.write("two");
      await stream.end();
      expect(String((await stream.read()).body)).toBe("two");
    });

    test("cancelling a request closes the machine's connection and keeps the client's", async () => {
      const { machine, next } = manualMachine();
      const connection = await (await start({ machine })).connect(name);
      const stream = await connection.open();
      const closed = once((await next()).response, "close");
      await stream.cancel();
      await closed;
      const second = connection.fetch();
      (await next()).response.end("ok");
      expect(String((await second).body)).toBe("ok");
    });

    test("a response that the machine aborts is reset instead of ended", async () => {
      const { machine, next } = manualMachine();
      const stream = await (await (await start({ machine })).connect(name)).open();
      const { response } = await next();
      response.write("part");
      await stream.response();
      await stream.read(4);
      response.destroy();
      await expect(stream.read()).rejects.toThrow(/0x102|H3_INTERNAL_ERROR|258/);
    });

    test("a suspension resets its app's open response, and denies the next request", async () => {
      const { machine, next } = manualMachine();
      const { connect, edge } = await start({ machine });
      const connection = await connect(name);
      const stream = await connection.open();
      (await next()).response.write("part");
      await stream.response();
      await stream.read(4);
      const id = suspensionRowId("a", "host");
      edge.apply([rowOf("apps", [id], { id, settings: SUSPENSION_COLUMN })]);
      await expect(stream.read()).rejects.toThrow(/0x102|H3_INTERNAL_ERROR|258/);
      expect((await connection.fetch({ path: "/" })).status).toBe(403);
    });

    test("an aborted response is reset only after the upload if the client is Chromium", async () => {
      const { machine, next } = manualMachine();
      const connection = await (await start({ machine })).connect(name);
      const headers = { "user-agent": "Mozilla/5.0 Chrome/150.0" };
      const stream = await connection.open({ method: "POST", headers, hasBody: true });
      await stream.write("part");
      const { response } = await next();
      response.write("part");
      await stream.response();
      response.destroy();
      await sleep(200);
      await stream.write(Buffer.alloc(500_000));
      await stream.end();
      await expect(stream.read()).rejects.toThrow(/0x102|H3_INTERNAL_ERROR|258/);
    });

    test("an early response arrives complete, and its stream is closed although the upload never ends", async () => {
      const machine: RequestListener = (_request, response) => response.writeHead(413).end("no");
      const { connect, edge } = await start({ machine });
      const stream = await (await connect(name)).open({ method: "POST", hasBody: true });
      await stream.write("part");
      expect((await stream.response()).status).toBe(413);
      expect(String((await stream.read()).body)).toBe("no");
      expect(await edge.plane.drain(POLL.timeout)).toBe(0);
    });

    test("headers above the limit get 431, and the connection stays usable", async () => {
      const connection = await (await start({ proxy: { head_bytes_max: 8_192 } })).connect(name);
      const large = await connection.fetch({ headers: { "x-large": "x".repeat(9_000) } });
      expect([large.status, (await connection.fetch()).status]).toEqual([431, 200]);
    });

    test("a response ends after the upload if the client is Chromium, which cannot be stopped", async () => {
      const machine: RequestListener = (_request, response) => response.writeHead(200).end("early");
      const connection = await (await start({ machine })).connect(name);
      const headers = { "user-agent": "Mozilla/5.0 Chrome/150.0" };
      const stream = await connection.open({ method: "POST", headers, hasBody: true });
      await stream.write("part");
      await stream.response();
      await stream.write(Buffer.alloc(500_000));
      await stream.end();
      expect(String((await stream.read()).body)).toBe("early");
    });

    test("a transfer survives 2% packet loss and a change of the client's port", async () => {
      const { connect, port } = await start();
      using relay = await LossyRelay.start({ targetPort: port, loss: 0.02 });
      const connection = await connect(name, { port: relay.port });
      for (let round = 0; round < 2; round += 1) {
        const body = randomBytes(300_000);
        expect((await connection.fetch({ body })).body.equals(body)).toBe(true);
        relay.rebind();
      }
      expect(Math.min(relay.toClient.dropped, relay.toServer.dropped)).toBeGreaterThan(0);
    });
  });
}

describe("over HTTP/3", needs("quic-go"), () => {
  test.each(["GET", "DELETE", "OPTIONS"])(
    "a %s request whose end arrives after its headers is not given a chunked body",
    async (method) => {
      const connection = await (await start()).connect("quic-go");
      const stream = await connection.open({ method, hasBody: true });
      await sleep(50);
      await stream.end();
      expect(seenBy(await stream.response()).headers).not.toHaveProperty("transfer-encoding");
    },
  );

  test("a POST request reaches the machine although its client waits for a response before it sends the body", async () => {
    const machine: RequestListener = (request, response) => {
      response.write("go ");
      request.pipe(response);
    };
    const connection = await (await start({ machine })).connect("quic-go");
    const stream = await connection.open({ method: "POST", hasBody: true });
    await stream.response();
    await stream.write("on");
    await stream.end();
    expect(String((await stream.read()).body)).toBe("go on");
  });

  test("a header with a long name and a long value passes if it is within the limit", async () => {
    const machine: RequestListener = (_request, response) => response.end();
    const { connect } = await start({ machine, proxy: { head_bytes_max: 200_000 } });
    const connection = await connect("quic-go");
    expect((await connection.fetch({ headers: { ["x".repeat(300)]: "1" } })).status).toBe(200);
    // The edge routes the request, so it has accepted the headers.
    const headers = { "x-large": "x".repeat(100_000) };
    expect((await connection.fetch({ authority: "none.test", headers })).status).toBe(404);
  });

  test.each([
    ["a drain", {}],
    ["the idle timeout", { idle_timeout_ms: 200 }],
  ])("an acknowledged response can still be read after %s", async (cause, proxy) => {
    const machine: RequestListener = (_request, response) => response.end(Buffer.alloc(400_000));
    const { connect, count, edge } = await start({ machine, proxy });
    const stream = await (await connect("quic-go")).open();
    await stream.response();
    await expect.poll(() => count("patina_http_requests_total"), POLL).toBe(1);
    const drained = cause === "a drain" ? edge.plane.drain(POLL.timeout) : 0;
    await sleep(2_500);
    expect([(await stream.read()).body.length, await drained]).toEqual([400_000, 0]);
  });

  test("a download continues with smaller packets when its path starts to drop large ones", async () => {
    const { connect, port } = await start();
    using relay = await LossyRelay.start({ targetPort: port, loss: 0 });
    const connection = await connect("quic-go", { port: relay.port });
    const echo = async (length: number): Promise<number> => {
      const body = randomBytes(length);
      expect((await connection.fetch({ body })).body.equals(body)).toBe(true);
      return relay.lastLargeBytes;
    };
    await expect.poll(() => echo(100_000), POLL).toBeGreaterThan(1_400);
    relay.datagramBytesMax = 1_372;
    // The small last packet of this response is acknowledged, unlike the one before it.
    await echo(2_000);
    await expect.poll(() => echo(100_000), POLL).toBe(1_342);
    relay.datagramBytesMax = 1_200;
    relay.rebind();
    await echo(300_000);
  });

  test("HEAD and 204 responses end with their headers", async () => {
    const machine: RequestListener = ({ method }, response) =>
      response.writeHead(method === "HEAD" ? 200 : 204, { "content-length": 0 }).end();
    const connection = await (await start({ machine })).connect("quic-go");
    const responses = [await connection.fetch({ method: "HEAD" }), await connection.fetch()];
    expect(responses.map(({ status, body }) => `${status} ${body.length}`)).toEqual([
      "200 0",
      "204 0",
    ]);
  });

  test("a connection serves many times its stream limit, for concurrent requests", async () => {
    const machine: RequestListener = (_request, response) => response.end(Buffer.alloc(3_000));
    const { port } = await start({ machine, proxy: { http2_streams_max: 16 } });
    const load = { port, serverName: "a.test", connections: 2, streams: 12, requests: 600 };
    const counts = await (await clientOf("quic-go").startLoad(load)).finish();
    expect(counts).toEqual({ outcomes: { "200 3000": 600 }, connections: 2 });
  });

  test("a connection with one free stream can use it again and again", async () => {
    const { machine, next } = manualMachine();
    const { connect } = await start({ machine, proxy: { http2_streams_max: 32 } });
    const connection = await connect("quic-go");
    for (let sent = 0; sent < 40; sent += 1) {
      const stream = await connection.open();
      const { response } = await next();
      // Three streams end early, so that the edge owes credit when the others have used up the rest.
      if (sent >= 3 && sent < 34) continue;
      response.end();
      expect((await stream.response()).status).toBe(200);
      await stream.read();
    }
  });

  test("a request that waits at the stream limit is rejected, and never reaches the machine", async () => {
    const { machine, next } = manualMachine();
    const { connect, count } = await start({ machine, proxy: { http2_streams_max: 1 } });
    const connection = await connect("quic-go");
    const first = connection.fetch();
    const { response } = await next();
    await expect(connection.fetch()).rejects.toThrow(/H3_REQUEST_REJECTED|0x10b|267/);
    response.end("ok");
    expect([String((await first).body), count("patina_http3_requests_total")]).toEqual(["ok", 1]);
  });

  test("Chromium's rejected upload is not reset while it advances", async () => {
    const machine: RequestListener = (_request, response) => response.writeHead(403).end("no");
    const { connect } = await start({ machine, proxy: { body_timeout_ms: 1_000 } });
    const headers = { "user-agent": "Mozilla/5.0 Chrome/150.0" };
    const stream = await (
      await connect("quic-go")
    ).open({ method: "POST", headers, hasBody: true });
    for (let part = 0; part < 50; part += 1) {
      await stream.write("part");
      await sleep(100);
    }
    await stream.end();
    expect((await stream.response()).status).toBe(403);
    expect(String((await stream.read()).body)).toBe("no");
  });

  test("a client that does not read pauses its own response, but not its other requests", async () => {
    const { machine, next } = manualMachine();
    const { connect, count } = await start({ machine });
    const connection = await connect("quic-go", { windowBytes: 32_768 });
    const stream = await connection.open();
    const { response } = await next();
    const body = Buffer.alloc(24 * 2 ** 20, randomBytes(1_001));
    response.end(body);
    await stream.response();
    const other = connection.fetch();
    (await next()).response.end("ok");
    expect(String((await other).body)).toBe("ok");
    await sleep(300);
    expect([response.writableFinished, count("patina_http_requests_total")]).toEqual([false, 1]);
    expect((await stream.read(2 ** 20)).body.equals(body.subarray(0, 2 ** 20))).toBe(true);
  });

  test("an upload waits for a machine that does not read", async () => {
    const { machine, next } = manualMachine();
    const connection = await (await start({ machine })).connect("quic-go");
    const stream = await connection.open({ method: "POST", hasBody: true });
    const body = Buffer.alloc(24 * 2 ** 20, randomBytes(1_001));
    const written = stream.write(body).then(() => stream.end());
    const { request } = await next();
    expect(await Promise.race([written.then(() => "sent"), sleep(1_000, "waiting")])).toBe(
      "waiting",
    );
    expect((await buffer(request)).equals(body)).toBe(true);
    await written;
  });

  test("a fast download leases send memory from its app's share, and returns it", async () => {
    const { machine, next } = manualMachine();
    const { connect, edge } = await start({ machine, proxy: { http2_window_bytes_max: 2 ** 18 } });
    const leased = new ProcessLimits(edge.limits, {}).windows.total;
    const stream = await (await connect("quic-go")).open();
    const { response } = await next();
    response.write(Buffer.alloc(2 ** 22));
    await stream.response();
    await stream.read(2 ** 22);
    // The total is four units of 64 KiB, of which an app gets half.
    expect([1, 2]).toContain(leased.count);
    response.end();
    await expect.poll(() => leased.count, POLL).toBe(0);
  });

  test("a response that the client never reads is reset after its exchange has finished", async () => {
    const machine: RequestListener = (_request, response) => response.end(Buffer.alloc(40_000));
    const { connect, edge } = await start({ machine, proxy: { body_timeout_ms: 1_000 } });
    const stream = await (await connect("quic-go", { windowBytes: 4_096 })).open();
    await stream.response();
    expect(await edge.plane.drain(POLL.timeout)).toBe(0);
    await expect(stream.read()).rejects.toThrow();
  });

  test("a request's span names the protocol", async () => {
    const sections = { tracing: { endpoint: "http://collector.test" } };
    const { connect, edge } = await start({ sections });
    await (await connect("quic-go")).fetch();
    const ring = new RecordRing(edge.outputs.traces!.ring);
    const records: Uint8Array[] = [];
    await expect.poll(() => records.push(...ring.takeAll()), POLL).toBe(2);
    expect(JSON.parse(String(Buffer.from(records[0]!))).attributes).toContainEqual({
      key: "network.protocol.version",
      value: { stringValue: "3" },
    });
  });

  test("the access log, Via, the metrics and the app's usage name the protocol", async () => {
    const access_log = join(certificates.folder, "access.log");
    const { connect, count, edge } = await start({ proxy: { access_log, via: "edge" } });
    const response = await (await connect("quic-go")).fetch();
    await edge.ask();
    expect(seenBy(response).headers["via"]).toBe("3.0 edge");
    const logged = () => readFileSync(access_log, "utf8").match(/HTTP\/\d\.\d/g);
    await expect.poll(logged, POLL).toEqual(["HTTP/3.0", "HTTP/1.1"]);
    expect(count("patina_http3_requests_total")).toBe(1);
    const usage = new UsageReader(edge.usage);
    usage.apps();
    expect(usage.read("a")[APP.http3Requests]).toBe(1);
  });
});

describe("a large upload with Chromium's headers", needs(...HTTP3_CLIENTS), () => {
  const browser = { "sec-fetch-mode": "cors", "content-length": String(LARGE_UPLOAD_BYTES + 1) };
  const machine: RequestListener = (_request, response) => response.writeHead(403).end();

  test("is moved to TCP before it is routed, but is served if it returns over HTTP/3", async () => {
    const { connect, count } = await start({ machine });
    const connection = await connect("aioquic");
    const send = async () =>
      (await connection.open({ method: "POST", headers: browser, hasBody: true })).response();
    await expect(send()).rejects.toThrow(/reset with.*0x110/);
    expect(count("patina_http3_upload_fallbacks_total")).toBe(1);
    expect((await send()).status).toBe(403);
    await expect.poll(() => count("patina_http_requests_total"), POLL).toBe(1);
  });

  test.each([
    ["aioquic", { via: "2 cdn" }],
    ["quic-go", {}],
  ] as const)("is served if %s forwards it with %o", async (name, added) => {
    const connection = await (await start({ machine })).connect(name);
    const headers = { ...browser, ...added };
    const stream = await connection.open({ method: "POST", headers, hasBody: true });
    expect((await stream.response()).status).toBe(403);
  });
});

/** Returns a machine whose requests the test responds to, in the order of their arrival. */
function manualMachine() {
  type Arrival = { request: IncomingMessage; response: ServerResponse };
  const arrivals: PromiseWithResolvers<Arrival>[] = [];
  const at = (index: number) => (arrivals[index] ??= Promise.withResolvers());
  let [received, taken] = [0, 0];
  const machine: RequestListener = (request, response) =>
    at(received++).resolve({ request, response });
  return { machine, next: () => at(taken++).promise };
}
