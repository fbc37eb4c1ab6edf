/** Sets up and starts lab hosts with `patina init` and `patina join`, which enables the relay. */
import { mkdirSync } from "node:fs";
import { until } from "../../support/request-fixture.ts";
import { cliScript } from "../../support/tested-code.ts";
import { API_TOKEN, type Host, PORTS } from "./host.ts";

/** The first host must be an edge, and becomes the signer. `keysOf` returns further `KEY=VALUE` settings. */
export async function startSecureCluster(
  hosts: readonly Host[],
  keysOf: (host: Host) => string[] = () => [],
  initFlags: readonly string[] = [],
): Promise<void> {
  const [signer, ...others] = hosts as [Host, ...Host[]];
  const start = (host: Host, command: readonly string[]): Promise<void> =>
    setUpHost(host, [...command, `--addr=${host.ip}`], keysOf(host));
  const layout = signer.global === null ? [] : ["--cluster-per-region"];
  await start(signer, ["init", `--region=${signer.region}`, ...layout, ...initFlags]);
  for (const host of others) {
    const isFirst = hosts.find(({ region }) => region === host.region) === host;
    const flags = [`--role=${host.isEdge ? "edge" : "worker"}`, `--region=${host.region}`];
    if (isFirst && signer.global !== null) flags.push("--new-region");
    await start(host, ["join", await createToken(signer, flags)]);
  }
}

/** Joins and starts an outbound-only host that may publish these apps. */
export async function joinOutboundOnly(signer: Host, host: Host, ...apps: string[]): Promise<void> {
  const flags = ["--outbound-only", `--name=${host.name}`, ...apps.map((app) => `--app=${app}`)];
  await setUpHost(host, ["join", await createToken(signer, flags)], []);
}

async function createToken(signer: Host, flags: readonly string[]): Promise<string> {
  const output = await runCommand(signer, ["join-token", "create", ...flags]);
  return /patina1_\S+/.exec(output)?.[0] ?? output;
}

async function setUpHost(host: Host, command: readonly string[], keys: string[]): Promise<void> {
  mkdirSync(host.directory, { mode: 0o700 });
  const settings = [...managementKeys(host), ...keys].map((key) => `--set=${key}`);
  await runCommand(host, [...command, `--name=${host.name}`, ...settings]);
  host.startPatina();
  await until(`${host.name} is ready`, () => host.isReady());
}

function managementKeys({ managementIp: ip, isEdge }: Host): string[] {
  return [
    `api.addr=${ip}:${PORTS.api}`,
    `api.authz.bearer-token=${API_TOKEN}`,
    `telemetry.prometheus.addr=${ip}:${PORTS.metrics}`,
    ...(isEdge ? [`proxy.http=${ip}:${PORTS.http}`] : []),
  ];
}

function runCommand({ namespace, directory }: Host, args: readonly string[]): Promise<string> {
  return namespace.run(["env", `--chdir=${directory}`, process.execPath, cliScript(), ...args]);
}
