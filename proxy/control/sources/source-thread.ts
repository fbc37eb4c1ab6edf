/**
 * Entry point of a source's thread. Each source has one, because parsing a large file takes
 * seconds, which would stall the replica. The thread only reads; the replica's thread writes.
 */
import { parentPort, workerData } from "node:worker_threads";
import type { SourceUpdate } from "./source-update.ts";
import type { SourceThreadData } from "./sources.ts";

const { settings, host, published, machines } = workerData as SourceThreadData;
const report = (update: SourceUpdate): void => parentPort?.postMessage(update);

switch (settings.source) {
  case "files": {
    const { FileSource } = await import("./files/file-source.ts");
    await new FileSource(settings.path, published, host.node, settings.env).run(report);
    break;
  }
  case "docker": {
    const { DockerSource } = await import("./docker/docker-source.ts");
    await new DockerSource({ ...settings, host, published, machines, report }).run();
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
