/** Generates steady traffic to an edge in end-to-end tests and records failed requests. */
import { Agent, request as httpRequest } from "node:http";
import { setTimeout } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { until } from "./request-fixture.ts";
import type { TestHost } from "./cluster-fixture.ts";
import { IS_FULL } from "./rounds.ts";

/**
 * Four clients that each send one request at a time, with a pause in between. Two use keep-alive
 * connections, and two open a new connection per request.
 */
export class Traffic {
  readonly #target: TestHost;
  readonly #pauseMs: number;
  readonly #agent = new Agent({ keepAlive: true });
  readonly #failures: string[] = [];
  readonly #running: Promise<unknown>;
  #answered = 0;
  #longestMs = 0;
  #isStopped = false;

  /** Starts sending requests for `one.test`. */
  constructor(target: TestHost, { pauseMs = PAUSE_MS }: { readonly pauseMs?: number } = {}) {
    this.#target = target;
    this.#pauseMs = pauseMs;
    const agents = [this.#agent, this.#agent, false, false] as const;
    this.#running = Promise.all(agents.map((agent) => this.#run(agent)));
  }

  /** Number of requests that got status 200. */
  get answered(): number {
    return this.#answered;
  }

  /** The longest time that any request took to complete or fail. */
  get longestMs(): number {
    return this.#longestMs;
  }

  /** Waits until 20 more requests have succeeded. */
  async flows(): Promise<void> {
    const goal = this.#answered + 20;
    await until("20 more requests have succeeded", () => this.#answered >= goal);
  }

  /** Stops the clients and returns the reason for each failed request. */
  async stop(): Promise<readonly string[]> {
    this.#isStopped = true;
    await this.#running;
    this.#agent.destroy();
    return this.#failures;
  }

  async #run(agent: Agent | false): Promise<void> {
    while (!this.#isStopped) {
      const fromMs = performance.now();
      try {
        const status = await this.#ask(agent);
        if (status === 200) this.#answered += 1;
        else this.#failures.push(`status ${status}`);
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException;
        this.#failures.push(code ?? errorText(error));
      }
      this.#longestMs = Math.max(this.#longestMs, performance.now() - fromMs);
      if (this.#pauseMs > 0) await setTimeout(this.#pauseMs);
    }
  }

  #ask(agent: Agent | false): Promise<number> {
    const { ip: host, httpPort: port } = this.#target;
    return new Promise((resolve, reject) => {
      const asked = httpRequest({ host, port, agent, headers: { host: "one.test" } }, (answer) => {
        answer.resume();
        answer.on("error", reject);
        answer.on("end", () => resolve(answer.statusCode ?? 0));
      });
      asked.on("error", reject);
      asked.end();
    });
  }
}

/**
 * With a 50 ms pause, the four clients send a request about every 12 ms, so a longer outage is
 * detected.
 */
const PAUSE_MS = IS_FULL ? 0 : 50;
