/**
 * Runs a Patina edge with its supervisor and standby process, in one of two modes.
 *
 * In the gossip mode, worker hosts own the machines, and the edge receives their changes by gossip, as in a
 * real cluster. In the PUT mode, the edge is the only host and receives the changes through its own API.
 */
import { join } from "node:path";
import { Pool } from "undici";
import { freePorts } from "../../bin/demo/ports.ts";
import { rootFolder } from "../../bin/setup/paths.js";
import { createEdgeKeyFile } from "../../proxy/certificates/edge-keys.ts";
import { printRecord } from "../../proxy/certificates/records.ts";
import { seal } from "../../proxy/certificates/sealed-key.ts";
import { callApi, LocalCluster, sleep, type Host } from "../local-cluster.ts";
import { fillCompileCache } from "../proxy/earlier-edge.ts";
import { pinnedTo, PROXY_CORE, WORKER_CORES } from "../proxy/pinning.ts";
import type { Stage } from "./stage.ts";
import { hostnameOf, nameOf, type PlatformProxy } from "./workload.ts";

/** Number of worker hosts in the gossip mode. */
export const WORKER_HOSTS = 2;

export async function startPatina(stage: Stage, mode: "gossip" | "put"): Promise<PlatformProxy> {
  await fillCompileCache(rootFolder);
  const cluster = await LocalCluster.create(stage.context);
  const keyFile = join(cluster.folder, "edge.key");
  const edgeKey = createEdgeKeyFile(keyFile);
  const [tlsPort = 0] = await freePorts(1);
  const edge = await cluster.start({
    name: "edge",
    kind: "edge",
    bootstrap: [],
    launcher: pinnedTo(PROXY_CORE),
    config: {
      certificates: { edge_key_file: keyFile },
      proxy: {
        access_log: join(stage.folder, `patina-${mode}-access.log`),
        tls: { addr: `127.0.0.1:${tlsPort}` },
      },
      // The standby process starts before the measurements, so that its memory is counted.
      watchdog: { standby_ms: 1_000 },
    },
  });
  const workers: Host[] = [];
  while (mode === "gossip" && workers.length < WORKER_HOSTS) {
    const name = `worker-${workers.length + 1}`;
    const launcher = pinnedTo(WORKER_CORES);
    workers.push(await cluster.start({ name, kind: "agent", bootstrap: [edge], launcher }));
  }
  const hosts = [edge, ...workers];
  await Promise.all(hosts.map((host) => host.ready()));
  const owners = mode === "gossip" ? workers : [edge];
  await Promise.all([
    storeCertificates(edge, stage, edgeKey),
    ...owners.map((owner, index) => {
      const apps = Array.from({ length: stage.apps }, (_, app) => app);
      const owned = apps.filter((app) => app % owners.length === index);
      return storeMachines(owner, stage, owned);
    }),
  ]);
  // A host that is still catching up would add its sync traffic to the first measurement.
  for (const host of hosts) await waitForAllRows(host, stage.apps);
  const workerPids = workers.map(({ pid }) => pid);
  return { pid: edge.pid, workerPids, port: edge.httpPort, tlsPort, move: moverOf(owners, stage) };
}

async function storeCertificates(
  edge: Host,
  stage: Stage,
  edgeKey: ReturnType<typeof createEdgeKeyFile>,
): Promise<void> {
  const { issuerDer, notBeforeMs, notAfterMs, byApp } = stage.certificates;
  const chain = printRecord(0, { certificates: [issuerDer.toString("base64")] });
  await edge.post("transactions", [[INSERT_CERTIFICATE, ["issuer", "chain", chain]]]);
  await storeInBatches(edge, [...byApp.entries()], ([app, { der, keyDer }]) => {
    const hostname = hostnameOf(app);
    const key = seal(keyDer, hostname, edgeKey);
    const record = { leaf: der.toString("base64"), chain: "issuer", key, notBeforeMs, notAfterMs };
    return [
      [INSERT_CERTIFICATE, [hostname, "uploaded", printRecord(Date.now(), record)]],
      [INSERT_HOSTNAME, [hostname, nameOf(app), edge.name]],
    ];
  });
}

function storeMachines(owner: Host, stage: Stage, apps: readonly number[]): Promise<void> {
  return storeInBatches(owner, apps, (app) => [
    [INSERT_MACHINE, [nameOf(app), nameOf(app), owner.name]],
    [INSERT_SERVICE, [nameOf(app), owner.name, stage.addressOf(app)]],
  ]);
}

async function storeInBatches<Item>(
  host: Host,
  items: readonly Item[],
  statementsOf: (item: Item) => unknown[],
): Promise<void> {
  for (let first = 0; first < items.length; first += APPS_PER_TRANSACTION) {
    const batch = items.slice(first, first + APPS_PER_TRANSACTION);
    await host.post("transactions", batch.flatMap(statementsOf));
  }
}

async function waitForAllRows(host: Host, apps: number): Promise<void> {
  const deadlineMs = performance.now() + CATCH_UP_LIMIT_MS;
  while (!(await host.post("queries", [HAS_ALL_ROWS, [apps]])).includes('["complete"]')) {
    if (performance.now() > deadlineMs) throw new Error(`${host.name} did not receive all apps`);
    await sleep(250);
  }
}

/** Returns a function that sends a change to the host that owns the app's machine. */
function moverOf(owners: readonly Host[], stage: Stage): PlatformProxy["move"] {
  // Changes are an open loop, so a change must not wait for the response to the previous one.
  const callers = owners.map(({ name, apiPort }) => {
    const api = new Pool(`http://127.0.0.1:${apiPort}`, { connections: API_CONNECTIONS_MAX });
    stage.context.stack.defer(() => api.destroy());
    return { name, api };
  });
  return async (app, machine) => {
    const body = {
      app: nameOf(app),
      region: "lo",
      state: "started",
      services: [{ name: "web", address: stage.addressOf(machine), protocol: "http" }],
    };
    const caller = callers[app % callers.length] as (typeof callers)[number];
    await callApi(caller, { method: "PUT", path: `machines/${nameOf(app)}`, body });
  };
}

const APPS_PER_TRANSACTION = 250;
const API_CONNECTIONS_MAX = 16;
const CATCH_UP_LIMIT_MS = 120_000;
const INSERT_CERTIFICATE = "INSERT INTO patina_certificates VALUES (?, ?, ?)";
const INSERT_HOSTNAME = "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)";
const INSERT_MACHINE = `INSERT INTO machines (id, app_id, node_id, region, state)
  VALUES (?, ?, ?, 'lo', 'started')`;
const INSERT_SERVICE = `INSERT INTO services (machine_id, name, node_id, address, protocol)
  VALUES (?, 'web', ?, ?, 'http')`;
const HAS_ALL_ROWS = `SELECT 'complete'
  WHERE min((SELECT count(*) FROM hostnames), (SELECT count(*) FROM services)) = ?`;
