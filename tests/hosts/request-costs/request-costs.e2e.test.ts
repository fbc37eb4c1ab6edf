/**
 * Guards the CPU budget with counts, because times are too noisy for a test. An edge with the default config
 * and an access log serves one request at a time, so nothing depends on how requests are batched.
 *
 * If a count rises, find the cause with `node --heap-prof` or `strace -c`. If it falls, lower the limit.
 */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Client } from "undici";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { STARTUP_FLAGS, STEADY_FLAGS } from "#proxy/process/v8-flags.ts";
import { DATA_PLANE_FLAGS } from "#proxy/threads/data-plane-heap.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import type { CountedEdgeOptions, CountedEdgePorts } from "./counted-edge.ts";

/** The highest allowed counts per request. The bytes are about 20% above the measured ones. */
const LIMITS = {
  "HTTP/1.1": { bytes: 1_650, syscalls: 8 },
  "HTTP/1.1 with TLS": { bytes: 1_650, syscalls: 8 },
  "HTTP/2": { bytes: 3_800, syscalls: 8 },
} as const;
type Protocol = keyof typeof LIMITS;
const PROTOCOLS = Object.keys(LIMITS) as Protocol[];

/** Enough for V8 to optimize the request path, which removes most of its allocations. */
const WARM_UP_REQUESTS = 1_500;
/** Compilation, timers and log writes can only add to a count, so one that is too high is repeated. */
const COUNTS_MAX = 100;
const REQUESTS_PER_COUNT = 200;
const HEADERS = { "user-agent": "counter/1.0", accept: "*/*" };
const BODY = "x".repeat(1_024);
const RESPONSE = `HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: ${BODY.length}\r\n\r\n${BODY}`;

describe.skipIf(socketsAddonPath() === undefined)("a GET request", () => {
  const stack = new TestStack();
  let edge: CountedEdge;
  let senders: Record<Protocol, Sender>;

  beforeAll(async () => {
    const certificates = await TestCertificates.create();
    stack.defer(() => certificates.remove());
    edge = await startEdge(stack, certificates);
    senders = connect(stack, edge.ports, certificates.authority);
    for (let count = 0; count < WARM_UP_REQUESTS; count += 1)
      for (const protocol of PROTOCOLS) await senders[protocol]();
  }, 300_000);
  afterAll(() => stack.close());

  test.for(PROTOCOLS)(
    "over %s stays within its limits of allocated bytes and system calls",
    { timeout: 300_000 },
    async (protocol) => {
      const limits = LIMITS[protocol];
      let [bytes, syscalls] = [Infinity, Infinity];
      for (let round = 0; round < COUNTS_MAX; round += 1) {
        const counts = await edge.count(senders[protocol]);
        bytes = Math.min(bytes, counts.bytes);
        syscalls = Math.min(syscalls, Math.round(counts.syscalls));
        if (bytes <= limits.bytes && syscalls <= limits.syscalls) break;
      }
      expect.soft(bytes).toBeGreaterThan(0);
      expect.soft(bytes).toBeLessThanOrEqual(limits.bytes);
      // Two reads and two writes are the least that a proxy needs.
      expect.soft(syscalls).toBeGreaterThanOrEqual(4);
      expect.soft(syscalls).toBeLessThanOrEqual(limits.syscalls);
    },
  );
});

/** Sends a request, and resolves when the machine's complete response has arrived. */
type Sender = () => Promise<void>;

interface Counts {
  readonly bytes: number;
  readonly syscalls: number;
}

interface CountedEdge {
  readonly ports: CountedEdgePorts;
  /** Sends requests in sequence, and returns the counts per request. */
  count(send: Sender): Promise<Counts>;
}

async function startEdge(stack: TestStack, certificates: TestCertificates): Promise<CountedEdge> {
  const pathOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
  const counter = join(certificates.folder, "count-syscalls");
  await promisify(execFile)("cc", [pathOf("count-syscalls.c"), "-o", counter]);
  const options: CountedEdgeOptions = {
    machinePort: await stack.raw((socket) => socket.on("data", () => socket.write(RESPONSE))),
    accessLog: join(certificates.folder, "access.log"),
    certificate: await certificates.write("a", ["a.test"]),
  };
  // V8 then optimizes a function after a fixed number of calls, however busy the host is.
  const flags = [
    ...DATA_PLANE_FLAGS,
    ...STARTUP_FLAGS,
    ...STEADY_FLAGS,
    "--invocation-count-for-turbofan=200",
    "--no-concurrent-recompilation",
    "--no-concurrent-osr",
  ];
  const command = [process.execPath, ...flags, pathOf("counted-edge.ts"), JSON.stringify(options)];
  const child = spawn(counter, command, {
    stdio: ["ignore", "pipe", "inherit", "ipc"],
    env: { ...process.env, PATINA_POISON_BUFFERS: undefined },
  });
  const exited = once(child, "exit");
  stack.defer(() => (child.kill(), exited));
  const lines = createInterface({ input: child.stdout as Readable })[Symbol.asyncIterator]();
  const toggleCount = (): Promise<number> => (child.send(""), nextMessage(child));
  return {
    ports: await nextMessage(child),
    async count(send) {
      const bytesBefore = await toggleCount();
      for (let count = 0; count < REQUESTS_PER_COUNT; count += 1) await send();
      const bytes = (await toggleCount()) - bytesBefore;
      const syscalls = Number((await lines.next()).value);
      return { bytes: bytes / REQUESTS_PER_COUNT, syscalls: syscalls / REQUESTS_PER_COUNT };
    },
  };
}

function nextMessage<Message>(child: ChildProcess): Promise<Message> {
  return new Promise((resolve, reject) => {
    const onExit = (): void => reject(new Error("the edge has exited; see its output above"));
    child.once("exit", onExit).once("message", (message) => {
      child.off("exit", onExit);
      resolve(message as Message);
    });
  });
}

function connect(stack: TestStack, ports: CountedEdgePorts, ca: string): Record<Protocol, Sender> {
  const tls = { ca, servername: "a.test" };
  const overHttp1 = (origin: string): Sender => {
    const client = new Client(origin, { connect: tls, allowH2: false, keepAliveTimeout: 600_000 });
    stack.defer(() => client.destroy());
    const request = { method: "GET", path: "/1k", headers: { host: "a.test", ...HEADERS } };
    return async () => checkBody(await (await client.request(request)).body.text());
  };
  const session = connectHttp2(`https://127.0.0.1:${ports.tlsPort}`, tls);
  stack.defer(() => session.destroy());
  return {
    "HTTP/1.1": overHttp1(`http://127.0.0.1:${ports.port}`),
    "HTTP/1.1 with TLS": overHttp1(`https://127.0.0.1:${ports.tlsPort}`),
    "HTTP/2": async () => {
      const stream = session.request({ ":authority": "a.test", ":path": "/1k", ...HEADERS });
      checkBody((await stream.toArray()).join(""));
    },
  };
}

function checkBody(body: string): void {
  if (body !== BODY) throw new Error(`the edge responded with ${body}`);
}
