/** Runs nginx, and applies changes in batches by rewriting its upstreams and reloading it. */
import { randomBytes } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { sleep } from "../support/local-cluster.ts";
import { childrenOf } from "../support/process-figures.ts";
import { nginxCommand, versionOf } from "../proxy/installed.ts";
import { PROXY_CORE } from "../proxy/pinning.ts";
import { start } from "../proxy/programs.ts";
import { batchReloads } from "./batches.ts";
import { fillTemplate, type Stage } from "./stage.ts";
import { hostnameOf, type PlatformProxy } from "./workload.ts";

export async function startNginx(stage: Stage): Promise<PlatformProxy> {
  const { stack, note } = stage.context;
  const folder = join(stage.folder, "nginx");
  mkdirSync(join(folder, "certificates"), { recursive: true });
  for (const [app, { chainPem, keyPem }] of stage.certificates.byApp.entries()) {
    writeFileSync(join(folder, "certificates", `${hostnameOf(app)}.pem`), chainPem + keyPem);
  }
  writeFileSync(join(folder, "ticket.key"), randomBytes(80));
  const apps = Array.from({ length: stage.apps }, (_, app) => app);
  const hosts = apps.map((app) => `${hostnameOf(app)} ${upstreamNameOf(app)};\n`);
  writeFileSync(join(folder, "hosts.conf"), hosts.join(""));
  const upstreamOf = (app: number, machine: number): string =>
    `upstream ${upstreamNameOf(app)} { server ${stage.addressOf(machine)}; keepalive 16; keepalive_requests 100000; }\n`;
  const upstreams = apps.map((app) => upstreamOf(app, app));
  const writeUpstreams = (): void =>
    writeFileSync(join(folder, "upstreams.conf"), upstreams.join(""));
  writeUpstreams();

  const version = versionOf("nginx", "-v") ?? "";
  const hasCache = version.localeCompare(CACHE_SINCE, "en", { numeric: true }) >= 0;
  if (!hasCache) note(`nginx ${version} cannot cache certificates, which needs ${CACHE_SINCE}`);
  const certificateCache = hasCache ? `ssl_certificate_cache max=${2 * stage.apps} ${KEEP};` : "";
  const [port = 0, tlsPort = 0] = await freePorts(2);
  const file = join(folder, "nginx.conf");
  const values = { folder, port, tlsPort, certificateCache };
  writeFileSync(file, fillTemplate("platform-nginx.conf", values));
  const command = nginxCommand(file, folder, join(folder, "error.log"));
  const child = start(command, { stack, cores: PROXY_CORE });
  const pid = child.pid ?? 0;

  const requestReload = batchReloads(stage.reloadMs, async () => {
    writeUpstreams();
    const oldWorkers = new Set(childrenOf(pid));
    child.kill("SIGHUP");
    while (childrenOf(pid).every((worker) => oldWorkers.has(worker))) await sleep(10);
  });
  const move = (app: number, machine: number): Promise<void> => {
    upstreams[app] = upstreamOf(app, machine);
    return requestReload();
  };
  return { pid, port, tlsPort, move };
}

/**
 * nginx compares upstream names one by one, for each request and for each upstream that it loads. Names
 * that differ in their length and first characters, as real ones do, make that much faster.
 */
function upstreamNameOf(app: number): string {
  return `${app.toString(36).split("").toReversed().join("")}-app${"x".repeat(app % 17)}`;
}

/** The first version with `ssl_certificate_cache`. */
const CACHE_SINCE = "1.27.4";
const KEEP = "inactive=1h valid=1h";
