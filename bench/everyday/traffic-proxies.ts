/** Starts the proxies that the traffic kinds are sent through. Each has its default settings and one site. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "#tests/support/request-fixture.ts";
import type { Install } from "../footprint/installs.ts";
import { issueCertificates } from "../platform/app-certificates.ts";
import { LOAD_CORE, pinnedTo, PROXY_CORE } from "../proxy/pinning.ts";
import { start, startUntilLine } from "../proxy/programs.ts";
import { createEdge, type Site } from "./hosts.ts";
import { Server } from "./server.ts";
import { HOSTNAME } from "./traffic-kinds.ts";

export interface Target {
  readonly name: string;
  readonly port: number;
  /** The roots of the process trees whose CPU time is counted. */
  readonly pids: readonly number[];
}

export interface Stage {
  readonly stack: AsyncDisposableStack;
  readonly directory: string;
  readonly site: Omit<Site, "body">;
}

/** Starts the backend. */
export async function createStage(stack: AsyncDisposableStack): Promise<Stage> {
  const { path } = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-traffic-")));
  const command = [process.execPath, join(import.meta.dirname, "traffic-backend.ts")];
  const { line } = await startUntilLine(command, { stack, cores: LOAD_CORE });
  const site = { hostname: HOSTNAME, tls: "internal", port: Number(line) } as const;
  return { stack, directory: path, site };
}

export async function startHaproxy({ stack, directory, site }: Stage): Promise<Target> {
  const [port = 0] = await freePorts(1);
  const [certificate, config] = [join(directory, "site.pem"), join(directory, "haproxy.cfg")];
  const pems = issueCertificates(1).byApp.flatMap(({ chainPem, keyPem }) => [chainPem, keyPem]);
  writeFileSync(certificate, pems.join(""));
  const lines = [
    "defaults",
    "  mode http",
    "  option forwardfor",
    ...["connect 5s", "client 60s", "server 60s"].map((timeout) => `  timeout ${timeout}`),
    "listen site",
    `  bind 127.0.0.1:${port} ssl crt ${certificate} alpn h2,http/1.1`,
    `  server app 127.0.0.1:${site.port}`,
  ];
  writeFileSync(config, `${lines.join("\n")}\n`);
  const { pid = 0 } = start(["haproxy", "-db", "-f", config], { stack, cores: PROXY_CORE });
  return { name: "HAProxy", port, pids: [pid] };
}

/** Starts an edge that connects to the backend itself. */
export async function startEdge(stage: Stage, install: Install): Promise<Target> {
  const edge = await createEdge(stage.stack, pinned(stage, install));
  edge.writeSites("app", [{ ...stage.site, body: "" }]);
  edge.server.start();
  return { name: "Patina", port: edge.server.ports.https, pids: [edge.server.pid] };
}

/** Starts an edge and a worker host, whose relay connects to the backend. */
export async function startRelayedEdge(stage: Stage, install: Install): Promise<Target> {
  const program = pinned(stage, install);
  const { server: edge } = await createEdge(stage.stack, program);
  edge.start();
  await until("the edge responds to commands", async () => (await edge.call("status")) !== "");
  const token = /patina1_\S+/.exec(await edge.call("join-token", "create", "--role=worker"));
  const worker = stage.stack.use(new Server(program, edge.ports));
  const [gossip, api] = await freePorts(2);
  const listeners = [`--set=gossip.addr=127.0.0.1:${gossip}`, `--set=api.addr=127.0.0.1:${api}`];
  await worker.call("join", token?.[0] ?? "", "--name=worker", "--addr=127.0.0.1", ...listeners);
  const { hostname, port, tls } = stage.site;
  const sites = [{ hostnames: hostname, backends: `127.0.0.1:${port}`, tls }];
  worker.writeSiteFile("app.yaml", JSON.stringify({ sites }));
  worker.start("agent");
  return { name: "Patina with the relay", port: edge.ports.https, pids: [edge.pid, worker.pid] };
}

/** Makes an executable run on the proxies' core. It then starts one data-plane thread, as HAProxy does. */
function pinned({ stack, directory }: Stage, install: Install): Install {
  const command = join(stack.use(mkdtempDisposableSync(join(directory, "bin-"))).path, "patina");
  const script = `#!/bin/sh\nexec ${pinnedTo(PROXY_CORE).join(" ")} "$PINNED_COMMAND" "$@"\n`;
  writeFileSync(command, script, { mode: 0o755 });
  return { ...install, command, env: { ...install.env, PINNED_COMMAND: install.command } };
}
