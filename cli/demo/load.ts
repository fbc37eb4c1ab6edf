/**
 * An open-loop load generator for the demo's edges. It sends requests at a fixed rate, without
 * waiting for earlier responses, and counts every response and failure.
 *
 * Anything other than a 200 from a machine is a failure. Refused connections are counted
 * separately, because restarting an edge must not cause any.
 */
import { Pool } from "undici";
import { errorText } from "#base/errors.ts";

/** Request counts for one edge. */
export interface TrafficCounts {
  sent: number;
  answered: number;
  /** Number of refused TCP connections. */
  refused: number;
  /** Number of other failures: resets, timeouts and statuses other than 200. */
  failed: number;
  /** Failure counts by kind, such as `503 ROUTE_NO_APP` or `ECONNRESET`. */
  readonly failures: Map<string, number>;
  readonly responsesByMachine: Map<string, number>;
}

export interface MachineResponse {
  readonly machineId: string;
  readonly region: string;
  readonly latencyMs: number;
  /** Monotonic time at which the request was sent, in milliseconds. */
  readonly sentMs: number;
}

export class Traffic {
  readonly pop: string;
  /** Counts since the traffic was started. */
  readonly total = emptyCounts();
  /** Counts since the last call to `startWindow`. */
  window = emptyCounts();
  /** ID of the machine that sent the most recent response. */
  lastMachineId = "";
  /** The most recent latencies in milliseconds, used to compute the median. */
  readonly #latencies: number[] = [];
  readonly #pool: Pool;
  readonly #host: string;
  #intervalMs: number;
  readonly #waiting = new Set<{
    wanted: (answer: MachineResponse) => boolean;
    done: (at: MachineResponse) => void;
  }>();
  #timer: NodeJS.Timeout | null = null;
  #startedMs = 0;
  #launched = 0;
  readonly #inFlight = new Set<Promise<void>>();

  /**
   * Creates a generator that sends `ratePerSecond` requests per second, in batches every 5 ms, with
   * `host` as the Host header.
   */
  constructor(options: { pop: string; origin: string; host: string; ratePerSecond: number }) {
    this.pop = options.pop;
    this.#host = options.host;
    this.#intervalMs = 1000 / options.ratePerSecond;
    this.#pool = new Pool(options.origin, {
      connections: 128,
      pipelining: 1,
      connectTimeout: 10_000,
      headersTimeout: 15_000,
      bodyTimeout: 15_000,
    });
  }

  start(): void {
    this.#startedMs = performance.now();
    this.#timer = setInterval(() => this.#launchDue(), 5);
  }

  /** Changes the rate of the requests that are due from now on. */
  setRate(ratePerSecond: number): void {
    this.#intervalMs = 1000 / ratePerSecond;
    this.#startedMs = performance.now();
    this.#launched = 0;
  }

  /** Stops sending, waits for in-flight requests and closes the connections. */
  async stop(): Promise<void> {
    if (this.#timer) clearInterval(this.#timer);
    this.#timer = null;
    await this.#pool.close();
  }

  /** Resets the counts in `window`. */
  startWindow(): void {
    this.window = emptyCounts();
  }

  /**
   * Starts a new window, and returns the counts of the previous one once all its requests have
   * finished.
   */
  async endWindow(): Promise<TrafficCounts> {
    const ended = this.window;
    this.startWindow();
    await this.settle();
    return ended;
  }

  /** Resolves with the next response that satisfies `wanted`, or with null after `limitMs`. */
  nextResponse(
    wanted: (answer: MachineResponse) => boolean,
    limitMs: number,
  ): Promise<MachineResponse | null> {
    return new Promise((resolve) => {
      const entry = {
        wanted,
        done: (answer: MachineResponse) => {
          clearTimeout(timeout);
          this.#waiting.delete(entry);
          resolve(answer);
        },
      };
      const timeout = setTimeout(() => {
        this.#waiting.delete(entry);
        resolve(null);
      }, limitMs);
      this.#waiting.add(entry);
    });
  }

  /**
   * Returns the median latency of the last 500 responses in milliseconds, or NaN if there are none.
   */
  medianMs(): number {
    const sorted = this.#latencies.toSorted((left, right) => left - right);
    return sorted[Math.floor(sorted.length / 2)] ?? Number.NaN;
  }

  get inFlight(): number {
    return this.#inFlight.size;
  }

  /** Resolves when every request sent so far has finished and been counted. */
  async settle(): Promise<void> {
    await Promise.all(this.#inFlight);
  }

  #launchDue(): void {
    const due = Math.floor((performance.now() - this.#startedMs) / this.#intervalMs);
    // If this process was paused, send the overdue requests immediately to keep the loop open.
    // `BURST_MAX` prevents a flood after a long pause.
    for (let burst = 0; this.#launched < due && burst < BURST_MAX; burst++) {
      this.#launched++;
      const ended = this.#request().finally(() => this.#inFlight.delete(ended));
      this.#inFlight.add(ended);
    }
    this.#launched = Math.max(this.#launched, due - BURST_MAX);
  }

  async #request(): Promise<void> {
    const sentMs = performance.now();
    const window = this.window;
    this.total.sent++;
    window.sent++;
    try {
      const response = await this.#pool.request({
        method: "GET",
        path: "/",
        headers: { host: this.#host },
      });
      const body = await response.body.text();
      if (response.statusCode !== 200) {
        const code = response.headers["patina-error"];
        this.#fail(window, `${response.statusCode} ${String(code ?? "")}`.trim());
        return;
      }
      this.#recordResponse(window, sentMs, body);
    } catch (error) {
      const code = (error as { code?: unknown }).code;
      this.#fail(window, typeof code === "string" ? code : errorText(error));
    }
  }

  #recordResponse(window: TrafficCounts, sentMs: number, body: string): void {
    const { machine, region } = JSON.parse(body) as { machine: string; region: string };
    const latencyMs = performance.now() - sentMs;
    for (const counts of [this.total, window]) {
      counts.answered++;
      counts.responsesByMachine.set(machine, (counts.responsesByMachine.get(machine) ?? 0) + 1);
    }
    this.lastMachineId = machine;
    this.#latencies.push(latencyMs);
    if (this.#latencies.length > LATENCIES_KEPT) this.#latencies.shift();
    const answer = { machineId: machine, region, latencyMs, sentMs };
    for (const entry of this.#waiting) if (entry.wanted(answer)) entry.done(answer);
  }

  #fail(window: TrafficCounts, what: string): void {
    for (const counts of [this.total, window]) {
      if (what === "ECONNREFUSED") counts.refused++;
      else counts.failed++;
      counts.failures.set(what, (counts.failures.get(what) ?? 0) + 1);
    }
  }
}

function emptyCounts(): TrafficCounts {
  return {
    sent: 0,
    answered: 0,
    refused: 0,
    failed: 0,
    failures: new Map(),
    responsesByMachine: new Map(),
  };
}

const BURST_MAX = 200;
const LATENCIES_KEPT = 500;
