/** Runs an edge, and optionally worker hosts, from one commit, and moves their machines. */
import { Pool } from "undici";
import { VERSION_HEADER } from "#replica/api/routes/wait-route.ts";
import { ADMIN_HEADERS, ADMIN_JSON_HEADERS } from "../support/admin-token.ts";
import { type Host, LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext } from "../support/measure.ts";
import type { EdgeBuild } from "../proxy/earlier-edge.ts";

export interface FleetOptions {
  readonly build: Pick<EdgeBuild, "code" | "env">;
  /** Number of worker hosts. With none, the edge owns all machines. */
  readonly workers: number;
  readonly apps: number;
  /** The value of `gossip.quic_backend` on all hosts. Earlier commits do not have this key. */
  readonly backend?: "quiche" | "ngtcp2";
}

export interface Fleet {
  readonly edge: Host;
  /** Gives the next machine a new address with one PUT to its owner. Rejects on an error response. */
  move(): Promise<void>;
}

/** Starts the hosts, and resolves when the edge has one machine and one hostname for each app. */
export async function startFleet(context: BenchContext, options: FleetOptions): Promise<Fleet> {
  const { workers, apps, backend } = options;
  const variables = backend === undefined ? {} : { PATINA__GOSSIP__QUIC_BACKEND: backend };
  const build = { ...options.build, env: { ...options.build.env, ...variables } };
  const cluster = await LocalCluster.create(context);
  const edge = await cluster.start({ ...build, name: "edge", kind: "edge", bootstrap: [] });
  await edge.ready();
  const writers = workers === 0 ? [edge] : [];
  for (let at = 0; at < workers; at++) {
    const name = `worker-${at}`;
    writers.push(await cluster.start({ ...build, name, kind: "agent", bootstrap: [edge] }));
  }
  const clients = await Promise.all(
    writers.map(async (host, at) => {
      await host.ready();
      const owned = Array.from({ length: apps }, (_, app) => app);
      await insertApps(
        host,
        owned.filter((app) => app % writers.length === at),
      );
      const api = new Pool(`http://127.0.0.1:${host.apiPort}`, { connections: CONNECTIONS_MAX });
      context.stack.defer(() => api.destroy());
      return api;
    }),
  );
  const routes = new Pool(`http://127.0.0.1:${edge.apiPort}`, { connections: 1 });
  context.stack.defer(() => routes.destroy());
  let moves = 0;
  const put = async (): Promise<string> => {
    const count = moves++;
    const app = (count * STRIDE) % apps;
    const address = `127.0.0.1:${FIRST_PORT + 1 + (Math.floor(count / apps) % 20_000)}`;
    const services = [{ name: "web", address, protocol: "http" }];
    const body = { app: nameOf(app), region: "lo", state: "started", services };
    const response = await (clients[app % clients.length] as Pool).request({
      method: "PUT",
      path: `/v1/machines/${nameOf(app)}`,
      headers: ADMIN_JSON_HEADERS,
      body: JSON.stringify(body),
    });
    const text = await response.body.text();
    if (response.statusCode !== 200) throw new Error(`PUT got ${response.statusCode}: ${text}`);
    return String(response.headers[VERSION_HEADER]);
  };
  // Consecutive moves go to different hosts, and each waits for all earlier writes of its host.
  for (const _ of writers) {
    const path = `/v1/wait?version=${await put()}`;
    const response = await routes.request({ method: "GET", path, headers: ADMIN_HEADERS });
    const text = await response.body.text();
    if (response.statusCode !== 200) throw new Error(`${path} failed: ${text}`);
  }
  return { edge, move: async () => void (await put()) };
}

async function insertApps(host: Host, apps: readonly number[]): Promise<void> {
  for (let first = 0; first < apps.length; first += APPS_PER_TRANSACTION) {
    const names = apps.slice(first, first + APPS_PER_TRANSACTION).map(nameOf);
    const statements = names.flatMap((name) => [
      [INSERT_HOSTNAME, [`${name}.test`, name, host.name]],
      [INSERT_MACHINE, [name, name, host.name]],
      [INSERT_SERVICE, [name, host.name]],
    ]);
    await host.post("transactions", statements);
  }
}

function nameOf(app: number): string {
  return `app-${String(app).padStart(6, "0")}`;
}

/** A prime, so that the changes visit all apps in a scattered order. */
const STRIDE = 7_919;
const FIRST_PORT = 10_000;
const CONNECTIONS_MAX = 128;
const APPS_PER_TRANSACTION = 250;
const INSERT_HOSTNAME = "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)";
const INSERT_MACHINE = `INSERT INTO machines (id, app_id, node_id, region, state)
  VALUES (?, ?, ?, 'lo', 'started')`;
const INSERT_SERVICE = `INSERT INTO services (machine_id, name, node_id, address, protocol)
  VALUES (?, 'web', ?, '127.0.0.1:${FIRST_PORT}', 'http')`;
