import { once } from "node:events";
import { createSecureServer, type ServerHttp2Stream } from "node:http2";
import { connect, createServer, type AddressInfo, type Server } from "node:net";
import { fileURLToPath } from "node:url";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { CASES, type Case } from "./cases.ts";
import type { GeneratorSpec, LoadResult } from "./generator.ts";
import { LOAD_CORE } from "./pinning.ts";
import { outputOf, startUntilLine } from "./programs.ts";
import { connectionsByLoop } from "./two-threads.ts";

let stack: AsyncDisposableStack;

beforeEach(() => {
  stack = new AsyncDisposableStack();
});

afterEach(() => stack.disposeAsync());

test("the generator runs every plaintext case against the Node upstream without failures", async () => {
  const command = [process.execPath, scriptPath("upstream.ts")];
  const { line } = await startUntilLine(command, { stack, cores: LOAD_CORE });
  const plain = CASES.filter(({ isTls }) => !isTls);
  expect(plain.length).toBeGreaterThan(8);
  for (const one of plain) {
    let result: LoadResult;
    let seconds = 0.05;
    // The generator has the lowest priority and may get no CPU on a busy host, so retry for longer.
    do {
      result = await generate({ case: one, port: Number(line), seconds, rate: null });
      seconds *= 2;
    } while (result.requests + result.failures === 0);
    expect(result, one.name).toMatchObject({ failures: 0 });
  }
});

/**
 * The server stalls for the first 700 ms, during which two connections can send only two requests.
 * If the other requests were timed from when they were sent, half of all latencies would be near
 * zero.
 */
test("latency is measured from when a request was due, not from when a connection became free", async () => {
  let stallEnds: Promise<unknown> | null = null;
  const port = await listen((write) => {
    stallEnds ??= new Promise((resolve) => setTimeout(resolve, 700));
    void stallEnds.then(() => write(RESPONSE));
  });
  const one = { ...caseOf("get-0"), connections: 1 };
  const result = await generate({ case: one, port, seconds: 1, rate: 100 });
  expect(result.requests + result.failures).toBe(100);
  expect(result.p50Ms).toBeGreaterThan(150);
});

test("a request without a response counts as failed, with the time that it waited as its latency", async () => {
  const port = await listen(() => undefined);
  const one = { ...caseOf("get-0"), connections: 1 };
  const result = await generate({ case: one, port, seconds: 0.2, rate: 50 });
  expect(result).toMatchObject({ requests: 0, failures: 10 });
  expect(result.p50Ms).toBeGreaterThan(1_000);
});

describe("uploads over HTTP/2", () => {
  /**
   * Runs uploads against Node's HTTP/2 server, which rejects flow-control violations and wrong
   * content lengths.
   */
  async function upload(status: number, seconds: number, bodies: number[]): Promise<LoadResult> {
    const certificates = await TestCertificates.create();
    stack.defer(() => certificates.remove());
    const { certificatePem: cert, keyPem: key } = await certificates.issue(["post.bench"]);
    const server = createSecureServer({ cert, key }).on("stream", (stream: ServerHttp2Stream) => {
      let bytes = 0;
      stream.on("data", (piece: Buffer) => (bytes += piece.length)).on("error", () => undefined);
      stream.on("end", () => {
        if (stream.closed || stream.destroyed) return;
        bodies.push(bytes);
        stream.respond({ ":status": status }, { endStream: true });
      });
    });
    const spec = { case: caseOf("h2-post-1m"), port: await open(server), seconds, rate: null };
    const command = [process.execPath, scriptPath("h2-uploads.ts"), JSON.stringify(spec)];
    return JSON.parse(
      await outputOf(command, { cores: LOAD_CORE, stderr: "ignore" }),
    ) as LoadResult;
  }

  test("are complete, and are counted when the response arrives", async () => {
    const bodies: number[] = [];
    let requests = 0;
    for (let seconds = 0.2; requests === 0; seconds *= 2)
      ({ requests } = await upload(200, seconds, bodies));
    expect(bodies.filter((bytes) => bytes === 1_048_576).length).toBeGreaterThanOrEqual(requests);
  });

  test("fail on a response other than 200", async () => {
    await expect(upload(500, 600, [])).rejects.toThrow("exited with 1");
  });
});

test("connectionsByLoop counts each event loop's connections", async () => {
  const server = createServer((socket) => socket.pipe(socket));
  const port = await open(server);
  const clients = await Promise.all(
    Array.from({ length: 3 }, async () => {
      const client = connect(port, "127.0.0.1");
      stack.defer(() => void client.destroy());
      client.write("x");
      // Once the echo arrives, the server's event loop is watching the socket.
      await once(client, "data");
      return client;
    }),
  );
  expect(connectionsByLoop(process.pid, port)).toEqual([clients.length]);
});

/** Starts a server that passes each request to a callback, and returns its port. */
function listen(onRequest: (write: (answer: string) => void) => void): Promise<number> {
  return open(
    createServer((socket) => {
      socket.on("error", () => socket.destroy());
      socket.on("data", () => onRequest((answer) => void socket.write(answer)));
    }),
  );
}

async function open(server: Server): Promise<number> {
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  stack.defer(() => void server.close());
  return (server.address() as AddressInfo).port;
}

async function generate(spec: GeneratorSpec): Promise<LoadResult> {
  const command = [process.execPath, scriptPath("generator.ts"), JSON.stringify(spec)];
  return JSON.parse(await outputOf(command, { cores: LOAD_CORE })) as LoadResult;
}

function caseOf(name: string): Case {
  return CASES.find((one) => one.name === name)!;
}

function scriptPath(name: string): string {
  return fileURLToPath(new URL(name, import.meta.url));
}

const RESPONSE = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
