/**
 * Reports stopped machines at a worker host, and measures how long an edge keeps sending requests to them.
 *
 * Each of a few apps has two machines, of which one is started. A report stops that machine and starts the
 * other in one transaction, so that every probe gets a response that names its machine. For comparison, the
 * same host gives the machines of other apps a new address, which is not an urgent change.
 */
import type { Socket } from "node:net";
import { Pool } from "undici";
import { Client } from "../platform/client.ts";
import type { Stage } from "../platform/stage.ts";
import { hostnameOf, nameOf } from "../platform/workload.ts";
import { callApi, sleep, type Host } from "../support/local-cluster.ts";

type Kind = "stop" | "move";

interface ProbedApp {
  readonly app: number;
  /** The machine that receives the traffic, and then the other one. */
  readonly machines: number[];
}

/** The time that each change took to reach the traffic. */
export interface ReportTimes {
  readonly stopTimesMs: readonly number[];
  readonly moveTimesMs: readonly number[];
}

export class StopReports {
  readonly #stage: Stage;
  readonly #worker: Pick<Host, "api" | "name">;
  readonly #edgePort: number;
  readonly #sockets = new Set<Socket>();
  readonly #idleClients: Client[] = [];
  /** The apps that have no report in progress. */
  readonly #idleApps: Readonly<Record<Kind, ProbedApp[]>>;
  /** Number of probes that have got a response from a machine, and of those that have failed. */
  completed = 0;
  failed = 0;

  constructor(stage: Stage, worker: Host, edge: Host) {
    const api = new Pool(`http://127.0.0.1:${worker.apiPort}`, { connections: API_CONNECTIONS });
    this.#stage = stage;
    this.#worker = { name: worker.name, api };
    this.#edgePort = edge.httpPort;
    const apps = Array.from({ length: PROBED_APPS }, (_, at) => {
      const app = stage.apps + at;
      return { app, machines: [app, app + PROBED_APPS] };
    });
    this.#idleApps = { stop: apps.splice(0, PROBED_APPS / 2), move: apps };
    stage.context.stack.defer(async () => {
      for (const client of this.#idleClients) client.stop();
      for (const socket of this.#sockets) socket.destroy();
      await api.destroy();
    });
  }

  /** Stores the apps. Their numbers follow those of the stage's apps. */
  async createApps(): Promise<void> {
    const { name } = this.#worker;
    const statements = Object.values(this.#idleApps)
      .flat()
      .flatMap(({ app, machines }) => [
        [INSERT_HOSTNAME, [hostnameOf(app), nameOf(app), name]],
        ...machines.flatMap((machine, at) => [
          [INSERT_MACHINE, [nameOf(machine), nameOf(app), name, at === 0 ? "started" : "stopped"]],
          [INSERT_SERVICE, [nameOf(machine), name, this.#stage.addressOf(machine)]],
        ]),
      ]);
    await this.#transact(statements);
  }

  /** Opens the probes' connections. A saturated edge is slow to accept more, which would delay the probes. */
  async connect(): Promise<void> {
    const options = { port: this.#edgePort, sockets: this.#sockets };
    const clients = Array.from({ length: CLIENTS }, () => new Client(options));
    await Promise.all(clients.map((client) => this.#probe(client, 0)));
  }

  /** Sends reports for `seconds`, and resolves with the time that each took, once all have taken effect. */
  async run(seconds: number): Promise<ReportTimes> {
    const startMs = performance.now();
    const stops: Promise<number>[] = [];
    const moves: Promise<number>[] = [];
    for (let atMs = 0; atMs < seconds * 1_000; atMs += PERIOD_MS) {
      await sleep(startMs + atMs - performance.now());
      if (stops.push(this.#report("stop")) % STOPS_PER_MOVE !== 0) continue;
      // A move that accompanies a stop would share its stream and its commit.
      await sleep(PERIOD_MS / 4);
      moves.push(this.#report("move"));
    }
    return { stopTimesMs: await Promise.all(stops), moveTimesMs: await Promise.all(moves) };
  }

  /**
   * Returns the time until the stopped machine's last response has arrived, or until the first probe that
   * reaches the other machine was sent, if that is later. Probes do not wait for each other.
   */
  async #report(kind: Kind): Promise<number> {
    const probed = this.#idleApps[kind].shift();
    if (probed === undefined) throw new Error(`too many ${kind}s have not reached the traffic`);
    const { app, machines } = probed;
    const [started = 0, stopped = 0] = machines.reverse();
    const startMs = performance.now();
    const stop = [
      [SET_STATE, ["stopped", nameOf(stopped)]],
      [SET_STATE, ["started", nameOf(started)]],
    ];
    const move = [[SET_ADDRESS, [this.#stage.addressOf(started), nameOf(app)]]];
    const pending = [this.#transact(kind === "stop" ? stop : move)];
    let lastOldMs = 0;
    let firstNewMs = Number.POSITIVE_INFINITY;
    const probe = async (client: Client, sentMs: number): Promise<void> => {
      if ((await this.#probe(client, app)) === started) firstNewMs = Math.min(firstNewMs, sentMs);
      else lastOldMs = performance.now() - startMs;
    };
    for (let sentMs = 0; !Number.isFinite(firstNewMs); sentMs = performance.now() - startMs) {
      if (sentMs > LIMIT_MS) throw new Error(`a ${kind} has not reached the traffic`);
      const client = this.#idleClients.shift();
      if (client !== undefined) pending.push(probe(client, sentMs));
      // Probing less often keeps an edge that lags from receiving more and more probes.
      await sleep(Math.max(PROBE_GAP_MS, sentMs / 10));
    }
    await Promise.all(pending);
    this.#idleApps[kind].push(probed);
    return Math.max(lastOldMs, firstNewMs);
  }

  async #probe(client: Client, app: number): Promise<number | string> {
    const result = await new Promise<number | string>((finish) =>
      client.send({ app, attempts: 0, finish }),
    );
    this.#idleClients.push(client);
    if (typeof result === "string") this.failed += 1;
    else this.completed += 1;
    return result;
  }

  async #transact(body: unknown): Promise<void> {
    await callApi(this.#worker, { method: "POST", path: "transactions", body });
  }
}

/** Number of apps whose machines are stopped or moved. Each has one report in progress at most. */
export const PROBED_APPS = 400;
/** Time between two reports. It is no multiple of the storm's period, so reports arrive in every phase. */
const PERIOD_MS = 77;
const STOPS_PER_MOVE = 4;
const PROBE_GAP_MS = 15;
const LIMIT_MS = 60_000;
const CLIENTS = 128;
const API_CONNECTIONS = 8;
const SET_STATE = "UPDATE machines SET state = ? WHERE id = ?";
const SET_ADDRESS = "UPDATE services SET address = ? WHERE machine_id = ?";
const INSERT_HOSTNAME = "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)";
const INSERT_MACHINE = `INSERT INTO machines (id, app_id, node_id, region, state)
  VALUES (?, ?, ?, 'lo', ?)`;
const INSERT_SERVICE = `INSERT INTO services (machine_id, name, node_id, address, protocol)
  VALUES (?, 'web', ?, ?, 'http')`;
