/**
 * Entry point of a source's thread. Each source has one, because parsing a large file takes
 * seconds, which would stall the replica. The thread only reads; the replica's thread writes.
 */
import { parentPort, workerData } from "node:worker_threads";
import type { SourceWorkerData, SourceWorkerMessage } from "./source-worker.ts";

const { settings, host, published, machines, idleMs, suspended } = workerData as SourceWorkerData;
const report = (message: SourceWorkerMessage): void => parentPort?.postMessage(message);

switch (settings.source) {
  case "files": {
    const { FileSource } = await import("./files/file-source.ts");
    const { ScanLoop } = await import("./files/scan-loop.ts");
    const { path, env, defaults } = settings;
    const source = new FileSource(path, published, host.node, env, defaults);
    if (suspended !== null) source.resume(suspended);
    const onScanned = (scannedNs: bigint): void => report({ scannedNs });
    const loop = new ScanLoop({ source, directory: path, report, onScanned });
    parentPort?.on("message", () => loop.requestScan()).unref();
    report({ suspended: await loop.run(idleMs) });
    break;
  }
  case "docker": {
    const { DockerSource } = await import("./docker/docker-source.ts");
    const { RelayReach } = await import("./docker/relay-reach.ts");
    const { LocalTargets } = await import("../../relay/host/local-targets.ts");
    const { relayHost, ...options } = settings;
    await new DockerSource({
      ...options,
      host,
      published,
      machines,
      relay: relayHost === null ? undefined : new RelayReach(new LocalTargets(...relayHost)),
      report,
      reportContainers: (containers) => report({ containers }),
    }).run();
    break;
  }
  case "consul": {
    const { createConsulReader } = await import("./consul/consul-agent.ts");
    const { ConsulSource } = await import("./consul/consul-source.ts");
    const { agent, tag } = settings;
    const source = new ConsulSource({ read: createConsulReader(agent), tag, host, published });
    await source.run(report, agent.pull_secs * 1_000);
    break;
  }
}
