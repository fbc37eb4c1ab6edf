/**
 * Fuzzes the HTTP/3 addon through a real edge on this thread. `http3-fuzzer.py` is the client.
 *
 * A case fails if the process crashes, as the sanitizers make it do at the first memory error, or if the edge
 * does not release its connections and leases. A seed determines the choices, but not their timing.
 */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import type { RequestListener } from "node:http";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { ProcessLimits } from "#proxy/exchange/core/process-limits.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TestEdge } from "#proxy/testing/test-edge.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { PEERS } from "../support/peer-catalog.ts";

export class Http3Fuzzer {
  /** Number of cases by their outcome, and the number of requests that reached the machine. */
  readonly tally: Record<string, number> = { requests: 0 };
  readonly #edge: TestEdge;
  readonly #client: ChildProcessByStdio<Writable, Readable, null>;
  readonly #outcomes: AsyncIterator<string>;
  #port = 0;

  static async start(stack: TestStack): Promise<Http3Fuzzer> {
    const certificates = await TestCertificates.create();
    stack.defer(() => certificates.remove());
    const tls = { addr: "127.0.0.1:0", certificates: [await certificates.write("a", ["a.test"])] };
    const edge = await TestEdge.start(stack, { ...LIMITS, tls, http3: true });
    const fuzzer = new Http3Fuzzer(stack, edge);
    await edge.machine("m", (request, response) => {
      fuzzer.#count("requests");
      respond(request, response);
    });
    edge.apply([
      rowOf("hostnames", ["certified.test"], { hostname: "certified.test", app_id: "c" }),
      settingsRow({ client_certificates: certificates.authority }, "c"),
    ]);
    fuzzer.#port = await edge.listenForHttp3({ handshakeLimits: { unvalidatedMax: 4 } });
    return fuzzer;
  }

  private constructor(stack: TestStack, edge: TestEdge) {
    const [python = ""] = PEERS.aioquic.executables;
    const env = { ...process.env, LD_PRELOAD: "" };
    const script = join(import.meta.dirname, "http3-fuzzer.py");
    this.#edge = edge;
    this.#client = spawn(python, [script], { env, stdio: ["pipe", "pipe", "inherit"] });
    this.#outcomes = createInterface(this.#client.stdout)[Symbol.asyncIterator]();
    stack.defer(() => void this.#client.kill("SIGKILL"));
  }

  /** Runs a case, and returns what has gone wrong or "". Every hundredth case also checks for leaks. */
  async check(seed: number, index: number): Promise<string> {
    this.#client.stdin.write(`${this.#port} ${seed}/${index}\n`);
    const outcome = await this.#outcomes.next();
    if (outcome.done === true) return "the client has exited";
    this.#count(outcome.value);
    return index % 100 === 99 ? await this.#findLeak() : "";
  }

  async #findLeak(): Promise<string> {
    const limits = new ProcessLimits(this.#edge.limits, {});
    const held = () => [
      limits.connections.count,
      limits.windows.total.count,
      this.#edge.metrics.value("patina_http3_connections"),
    ];
    for (let tries = 0; held().some((count) => count !== 0); tries += 1) {
      if (tries === 600)
        return `connections, window units and the gauge are still ${held().join(", ")}`;
      await sleep(100);
    }
    return "";
  }

  #count(outcome: string): void {
    this.tally[outcome] = (this.tally[outcome] ?? 0) + 1;
  }
}

const respond: RequestListener = (request, response) => {
  if (request.url === "/never") return;
  if (request.url === "/echo") return void request.pipe(response);
  if (request.url === "/abort") return void response.write("part", () => response.destroy());
  if (request.url === "/hints") response.writeEarlyHints({ link: "</a.css>; rel=preload" });
  response.write(Buffer.alloc(request.url === "/large" ? 200_000 : 10));
  if (request.url === "/trailers") response.addTrailers({ "x-trailer": "1" });
  response.end();
};

/** Small limits and short timeouts, so that the cases reach them. */
const LIMITS = {
  head_bytes_max: 2_048,
  http2_streams_max: 16,
  head_timeout_ms: 500,
  body_timeout_ms: 300,
  response_timeout_ms: 300,
  idle_timeout_ms: 300,
  drain_wait_ms: 0,
};
