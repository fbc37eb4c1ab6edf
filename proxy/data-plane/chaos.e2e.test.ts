/**
 * Chaos test that combines buffering, limits, queues and replays, with HTTP/1.1 and HTTP/2 on both
 * sides, slow readers, aborts and resets. Every body that completes must be intact and belong to
 * its request, no POST may be executed twice, and all counters must return to zero. The seed
 * decides the settings and requests, but the OS decides their order.
 */
import { once } from "node:events";
import { Agent, type IncomingHttpHeaders, type OutgoingHttpHeaders, request } from "node:http";
import type { ClientHttp2Session } from "node:http2";
import type { Readable, Writable } from "node:stream";
import { setImmediate as turn } from "node:timers/promises";
import { afterEach, expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { http2Client, http2Machine } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const SEED_COUNT = roundsOf("PATINA_APP_CHAOS_SEEDS", { usual: 3, full: 50 });
const SEEDS = Array.from({ length: SEED_COUNT }, (_, at) => at + 1);
const APPS = ["a", "b"];
const ROUNDS = 5;
const AT_ONCE = 20;

test.each(SEEDS)(
  "under random load and aborts, bodies stay intact and all counters return to zero (seed %i)",
  async (seed) => {
    const prng = createPrng(seed);
    const edge = await TestEdge.start(stack, {
      buffers_bytes_max: prng.pick([200_000, 50_000_000])!,
      connect_timeout_ms: 60_000,
      connect_total_timeout_ms: 60_000,
      overload: { loop_delay_ms: 0 },
    });
    const run: Run = { edge, plans: [], faults: [], carriedOut: new Set() };
    for (const app of APPS) await startMachines(run, app, prng.pick([0, 2, 5])!);
    const outcomes: string[] = [];
    for (let round = 0; round < ROUNDS; round += 1) {
      edge.apply(APPS.map((app) => settingsRow(settingsOf(prng), app)));
      const agent = new Agent({ keepAlive: true, maxSockets: 4 });
      const session = await http2Client(stack, edge);
      const plans = Array.from({ length: AT_ONCE }, (_, at) => planOf(round * AT_ONCE + at, prng));
      run.plans.push(...plans);
      const asked = plans.map((plan) => ask(run, plan, plan.isHttp2 ? session : agent));
      await Promise.race(asked);
      edge.apply([settingsRow(settingsOf(prng), prng.pick(APPS))]);
      outcomes.push(...(await Promise.all(asked)));
      agent.destroy();
      session.destroy();
    }
    expect(run.faults).toEqual([]);
    expect(outcomes.filter((outcome) => !OUTCOMES.includes(outcome))).toEqual([]);
    expect(outcomes).toEqual(expect.arrayContaining(["whole", "cut"]));
    expect(edge.metrics.value("patina_http_replays_total")).toBeGreaterThan(0);
    const inFlight = () =>
      APPS.flatMap((app) => edge.table.explain(`${app}.test`, 0).candidates.map((c) => c.inFlight));
    await expect.poll(inFlight, { timeout: 20_000 }).toEqual([0, 0, 0, 0]);
    await edge.plane.drain(0);
    const counts = new Int32Array(edge.limits.counts);
    const firstLeak = () =>
      counts.findIndex((count, at) => count !== 0 && !NEVER_RETURNED.includes(at));
    await expect.poll(firstLeak, { timeout: 20_000 }).toBe(-1);
  },
);

interface Run {
  readonly edge: TestEdge;
  readonly plans: Plan[];
  readonly faults: string[];
  readonly carriedOut: Set<number>;
}

type Plan = ReturnType<typeof planOf>;
type BodyPlan = ReturnType<typeof bodyOf>;

function settingsOf(prng: Prng): object {
  return {
    buffer_bytes_max: prng.pick([0, 20_000, 1_000_000]),
    limit_by: prng.pick(["requests", "requests", "connections"]),
    body_bytes_max: prng.pick([0, 0, 100_000]),
    replay_body_bytes_max: prng.pick([65_536, 1_000_000]),
    sticky_header: prng.pick(["", "x-id"]),
    replay_from: ["*"],
    queue_timeout_ms: 200,
  };
}

function planOf(id: number, prng: Prng) {
  const app = prng.pick(APPS)!;
  const orders = ["app=a", "app=b", "elsewhere=true", "instance=gone;fallback=prefer_self"];
  return {
    id,
    app,
    path: `/${prng.below(8)}/`,
    isHttp2: prng.below(2) === 0,
    method: prng.pick(["POST", "PUT"])!,
    upload: bodyOf(`request ${id};`, prng),
    download: bodyOf(`response ${id};`, prng),
    status: prng.pick([200, 200, 500])!,
    replay: prng.below(3) === 0 ? prng.pick(orders)! : "",
    cacheSeconds: prng.pick([0, 0, 60])!,
    /** Whether the machine responds without waiting for the request body. */
    isEarly: prng.below(5) === 0,
  };
}

function bodyOf(text: string, prng: Prng) {
  const length = prng.pick([0, 10, 16_384, 40_000, 66_000, 70_000, 300_000])!;
  return {
    bytes: Buffer.alloc(length, text),
    headers: prng.below(2) === 0 ? { "content-length": length } : {},
    pieceBytes: prng.pick([7_000, 1_000_000])!,
    /** Number of event-loop iterations that the reader waits before it starts reading. */
    readDelay: prng.pick([0, 0, 30])!,
    brokenBy: prng.below(8) === 0 ? prng.pick(["writer", "reader"]) : "nobody",
    brokenAt: prng.below(length),
  };
}

async function startMachines(run: Run, app: string, hard: number): Promise<void> {
  await run.edge.machine(
    `${app}1`,
    (input, output) => {
      const respond: Served["respond"] = (status, headers) => output.writeHead(status, headers);
      void serve(run, app, { headers: input.headers, input, output, respond });
    },
    { app, hard },
  );
  const { port } = await http2Machine(stack, (stream, headers) => {
    const respond: Served["respond"] = (status, own) =>
      stream.closed || stream.respond({ ":status": status, ...own });
    void serve(run, app, { headers, input: stream, output: stream, respond });
  });
  run.edge.apply(machineRows(`${app}2`, { app, hard, port, protocol: "h2c" }));
}

interface Served {
  readonly headers: IncomingHttpHeaders;
  readonly input: Readable;
  readonly output: Writable;
  readonly respond: (status: number, headers: OutgoingHttpHeaders) => unknown;
}

async function serve(run: Run, app: string, served: Served): Promise<void> {
  const { headers, input, output, respond } = served;
  const plan = run.plans[Number(headers["x-id"])]!;
  const isReplayed = "patina-replay-to" in headers;
  if (app !== plan.app && !isReplayed) run.faults.push(`${plan.id} reached the app ${app}`);
  const replays = plan.replay !== "" && !isReplayed;
  const reading = read(run, input, plan.upload).then((isWhole) => {
    if (!isWhole || replays || plan.method !== "POST") return;
    if (run.carriedOut.has(plan.id)) run.faults.push(`${plan.id} was executed twice`);
    run.carriedOut.add(plan.id);
  });
  if (!plan.isEarly) await reading;
  if (output.destroyed) return;
  if (replays) {
    respond(409, {
      "fly-replay": plan.replay,
      "fly-replay-cache": `${plan.path}*`,
      "fly-replay-cache-ttl-secs": plan.cacheSeconds,
    });
    output.end("not for the client");
  } else {
    respond(plan.status, plan.download.headers);
    await write(output, plan.download);
  }
}

/** Sends a request and returns its outcome: `whole`, `cut`, or the edge's error code. */
async function ask(run: Run, plan: Plan, client: Agent | ClientHttp2Session): Promise<string> {
  const { id, method, path, upload, download } = plan;
  const headers = { host: `${plan.app}.test`, "x-id": id, ...upload.headers };
  const output =
    client instanceof Agent
      ? request({ agent: client, host: "127.0.0.1", port: run.edge.port, method, path, headers })
      : client.request({ ":method": method, ":path": path, ...headers });
  const outcome = new Promise<string>((resolve) => {
    const cut = (): void => resolve("cut");
    output.on("error", cut).on("close", cut);
    once(output, "response").then(([head]) => {
      const input: Readable = client instanceof Agent ? head : output;
      const code = (head.headers ?? head)["patina-error"];
      resolve(code ?? read(run, input, download).then((isWhole) => (isWhole ? "whole" : "cut")));
    }, cut);
  });
  void write(output, upload);
  const result = await outcome;
  if (result !== "whole") output.destroy();
  const mayBeCut = plan.isEarly || upload.brokenBy !== "nobody" || download.brokenBy !== "nobody";
  // Over HTTP/1.1, a reused connection may have been aborted because of the previous request.
  if (result === "cut" && plan.isHttp2 && !mayBeCut) run.faults.push(`${id} was cut`);
  return result;
}

async function write(output: Writable, body: BodyPlan): Promise<void> {
  const isBroken = body.brokenBy === "writer";
  const bytes = isBroken ? body.bytes.subarray(0, body.brokenAt) : body.bytes;
  for (let at = 0; at < bytes.length && output.writable; at += body.pieceBytes) {
    output.write(bytes.subarray(at, at + body.pieceBytes));
    await turn();
  }
  if (isBroken) output.destroy(BROKEN);
  else output.end();
}

/** Reads and verifies a body. Returns true if it arrived complete. */
async function read(
  run: Run,
  input: Readable & { readonly rstCode?: number },
  body: BodyPlan,
): Promise<boolean> {
  const name = String(body.bytes.subarray(0, 12));
  const ended = new Promise<boolean>((resolve) => {
    // Node also emits `end` for an HTTP/2 stream that was cancelled.
    input.on("end", () => resolve(!input.rstCode));
    input.on("error", () => resolve(false)).on("close", () => resolve(false));
  });
  let at = 0;
  input.pause().on("data", (piece: Buffer) => {
    if (!piece.equals(body.bytes.subarray(at, at + piece.length)))
      run.faults.push(`${name} has wrong bytes at offset ${at}`);
    at += piece.length;
    if (body.brokenBy === "reader" && at > body.brokenAt) input.destroy(BROKEN);
  });
  // Node discards a request body if reading has not started when the response ends.
  input.read(0);
  for (let turns = 0; turns < body.readDelay; turns += 1) await turn();
  input.resume();
  const isWhole = (await ended) && at === body.bytes.length;
  if ((await ended) && !isWhole) run.faults.push(`${name} ended after ${at} bytes`);
  return isWhole;
}

const BROKEN = new Error("deliberate abort");
/**
 * Indices, in the shared memory of `ProcessLimits`, of the retry budget and the count of denied
 * upstream connections.
 */
const NEVER_RETURNED = [1, 2];
const OUTCOMES = [
  "whole",
  "cut",
  "UPSTREAM_RESET",
  "ROUTE_QUEUE_TIMEOUT",
  "REQUEST_BODY_TOO_LARGE",
  "REPLAY_BODY_TOO_LARGE",
];
