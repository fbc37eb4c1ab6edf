/**
 * Runs a Patina edge with its supervisor and standby process, in one of two modes.
 *
 * In the gossip mode, worker hosts own the machines, and the edge receives their changes by gossip, as in a
 * real cluster. In the PUT mode, the edge is the only host and receives the changes through its own API.
 */
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { rootFolder } from "#scripts/setup/paths.js";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { printRecord } from "#proxy/certificates/records.ts";
import { seal } from "#proxy/certificates/sealed-key.ts";
import { LocalCluster, type Host, type HostSpec } from "../support/local-cluster.ts";
import { fillCompileCache } from "../proxy/earlier-edge.ts";
import { pinnedTo, PROXY_CORE } from "../proxy/pinning.ts";
import {
  moverOf,
  startWorkers,
  storeInBatches,
  storeMachines,
  waitForRows,
} from "./machine-owners.ts";
import type { Stage } from "./stage.ts";
import { hostnameOf, nameOf, type PlatformProxy } from "./workload.ts";

export async function startPatina(
  stage: Stage,
  mode: "gossip" | "put",
  { standbyMs = 1_000, warmUp = "busy" }: { standbyMs?: number; warmUp?: "busy" | "always" } = {},
): Promise<PlatformProxy & { readonly edge: Host }> {
  // The standby process starts before the measurements, so that its memory is counted.
  const config = { watchdog: { standby_ms: standbyMs }, proxy: { warm_up: warmUp } };
  const { cluster, edge, tlsPort, storeHostnames } = await startEdge(stage, mode, config);
  const workers = mode === "gossip" ? await startWorkers(cluster, edge) : [];
  await edge.ready();
  const owners = mode === "gossip" ? workers : [edge];
  await Promise.all([storeHostnames(), storeMachines(owners, stage)]);
  await waitForRows([edge, ...workers], "hostnames", stage.apps);
  await waitForRows([edge, ...workers], "services", stage.apps);
  const workerPids = workers.map(({ pid }) => pid);
  const move = moverOf(owners, stage);
  return { edge, pid: edge.pid, workerPids, port: edge.httpPort, tlsPort, move };
}

interface StartedEdge {
  readonly cluster: LocalCluster;
  readonly edge: Host;
  readonly tlsPort: number;
  /** Stores each app's hostname and certificate. The edge must be ready. */
  storeHostnames(this: void): Promise<void>;
}

/** Starts an edge on the proxies' core, as the first host of a new cluster. `label` names its access log. */
export async function startEdge(
  stage: Stage,
  label: string,
  config: HostSpec["config"],
): Promise<StartedEdge> {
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
      ...config,
      proxy: {
        access_log: join(stage.folder, `patina-${label}-access.log`),
        tls: { addr: `127.0.0.1:${tlsPort}` },
        ...config?.["proxy"],
      },
    },
  });
  return { cluster, edge, tlsPort, storeHostnames: () => storeCertificates(edge, stage, edgeKey) };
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

const INSERT_CERTIFICATE = "INSERT INTO patina_certificates VALUES (?, ?, ?)";
const INSERT_HOSTNAME = "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)";
