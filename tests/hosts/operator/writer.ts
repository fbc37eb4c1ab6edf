/** Sends a host a steady stream of random writes through its API, one at a time. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Prng } from "#base/prng.ts";
import { send, type TestResponse } from "../../support/request-fixture.ts";
import { API_TOKEN, type Host } from "./host.ts";
import type { Oracle, Write } from "./oracle.ts";

interface WriterOptions {
  readonly host: Host;
  readonly prng: Prng;
  readonly oracle: Oracle;
  /** Returns a loopback address with a port, which no earlier write has used. */
  readonly nextAddress: () => string;
  readonly trace: (text: string) => void;
  /** Called for a response that a healthy or recovering host never sends. */
  readonly onProblem: (text: string) => void;
}

type Change = Pick<Write, "key" | "value">;

export class Writer {
  readonly #options: WriterOptions;
  #slots = 2;
  #orders = 0;
  #isRunning = false;
  #loop: Promise<void> = Promise.resolve();
  /** Whether the host has the table `orders` without an index. */
  writesOrders = false;

  constructor(options: WriterOptions) {
    this.#options = options;
  }

  resume(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#loop = this.#run();
  }

  /** Resolves when the write in progress has finished. */
  async pause(): Promise<void> {
    this.#isRunning = false;
    await this.#loop;
  }

  /** Sends one random write. Returns whether it was acknowledged. */
  writeOnce(): Promise<boolean> {
    const { host, prng, nextAddress } = this.#options;
    if (this.writesOrders && prng.below(3) === 0) return this.writeOrders();
    if (prng.below(6) === 0) this.#slots += 1;
    // Most writes go to the newest apps, so that the others become old enough for repairs and audits.
    const age = prng.below(prng.below(4) === 0 ? this.#slots : 2);
    const app = `${host.id}-${this.#slots - age}`;
    const address = nextAddress();
    const services = [{ name: "web", address }];
    const machine = { app, region: "test", state: "started", services };
    const [key, value, document] = prng.pick<[string, string, object]>([
      [`machines/${app}`, address, machine],
      [`machines/${app}`, address, machine],
      [`hostnames/${app}.test`, app, { app }],
      [`hostnames/${app}.test`, app, { app }],
      [`apps/${app}`, address, { name: address }],
    ]) ?? ["", "", {}];
    if (prng.below(4) === 0) return this.#delete(key);
    return this.#send([{ key, value }], "PUT", key, document);
  }

  /** Deletes the hostnames and machines of the newest apps concurrently. The writer must be paused. */
  deleteNewest(): Promise<boolean>[] {
    const apps = [0, 1].map((age) => `${this.#options.host.id}-${this.#slots - age}`);
    const keys = apps.flatMap((app) => [`hostnames/${app}.test`, `machines/${app}`]);
    return keys.map((key) => this.#delete(key));
  }

  /** Inserts two rows in one transaction. One in three transactions has a text that is not JSON. */
  writeOrders(): Promise<boolean> {
    const { host } = this.#options;
    const number = this.#orders++;
    const docs = [`{"item":${number}}`, number % 3 === 0 ? `text-${number}` : "{}"];
    const rows = docs.map((doc, at) => [`${host.id}-${number}-${at}`, doc] as const);
    const changes = rows.map(([id, value]) => ({ key: `orders/${id}`, value }));
    const statements = rows.map((row) => ["INSERT INTO orders VALUES (?, ?)", row]);
    return this.#send(changes, "POST", "transactions", statements);
  }

  /** A host without bootstrap peers cannot know that it lacks rows, so it may miss the one to delete. */
  get #knowsOfCluster(): boolean {
    return (this.#options.host.bootstrap?.length ?? 0) > 0;
  }

  #delete(key: string): Promise<boolean> {
    const [table, id] = key.split("/");
    const changes = [{ key, value: null }];
    const isSql =
      table === "hostnames" && this.#options.prng.below(2) === 0 && this.#knowsOfCluster;
    if (!isSql) return this.#send(changes, "DELETE", key);
    return this.#send(changes, "POST", "transactions", [
      ["DELETE FROM hostnames WHERE hostname = ?", [id]],
    ]);
  }

  async #run(): Promise<void> {
    while (this.#isRunning) {
      const wasUp = this.#options.host.isUp;
      if (wasUp) await this.writeOnce();
      // A host's first moments are the most dangerous, so its startup is polled more often.
      await sleep(wasUp ? PAUSE_MS : PAUSE_MS / 10);
    }
  }

  async #send(
    changes: Change[],
    method: string,
    path: string,
    document?: unknown,
  ): Promise<boolean> {
    const { host, oracle, trace, onProblem } = this.#options;
    const body = document === undefined ? {} : { body: JSON.stringify(document) };
    const { status, text, headers } = await send(host.ports.api, `/v1/${path}`, {
      method,
      headers: { authorization: `Bearer ${API_TOKEN}` },
      ...body,
    }).catch((error: unknown): TestResponse => ({
      status: 0,
      text: errorText(error),
      headers: {},
    }));
    const [actorId, number] = String(headers["patina-version"] ?? "").split(":");
    const version = actorId ? { actorId, number: Number(number) } : null;
    const written = changes.map(({ key, value }) => `${key}=${value ?? "absent"}`).join(" ");
    const outcome = `${host.id} ${written}: ${status} ${status === 200 ? `${actorId}:${number}` : text.trim()}`;
    trace(outcome);
    // A client takes a 404 for the confirmation that the object does not exist.
    const isAbsent = status === 404 && method === "DELETE";
    const isAcknowledged = status === 200 || (isAbsent && this.#knowsOfCluster);
    // A host that knows of no cluster cannot confirm that, but may repeat the delete once it has a peer.
    if (isAcknowledged || isAbsent || status === 0) {
      const transactionKeys = changes.length > 1 ? changes.map(({ key }) => key) : undefined;
      for (const change of changes)
        oracle.record({ ...change, host: host.id, version, isAcknowledged, transactionKeys });
    } else if (status !== 503 && status !== 507) {
      onProblem(`unexpected response: ${outcome}`);
    }
    return status === 200;
  }
}

const PAUSE_MS = 200;
