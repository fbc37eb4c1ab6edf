/**
 * `patina proxy`: runs a standalone edge for one app, from flags alone. The edge is an ordinary one
 * with a generated config in a temporary directory, and the app is published through its API. This
 * module prepares the files, and then replaces the process with `proxy-main.ts`, the supervisor.
 */
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync, existsSync, mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { usageError } from "../../errors.ts";
import { configText, nameOf, withLoopback, writeConfigText } from "../../library/library-config.ts";
import {
  issueLocalCertificate,
  localCaDirectory,
  trustInstructions,
} from "../../quick-proxy/local-ca.ts";
import { planProxy, type ProxyFlags, type ProxyPlan } from "../../quick-proxy/proxy-flags.ts";
import type { ProxyJob } from "../../quick-proxy/proxy-main.ts";
import type { GlobalOptions } from "../client/targets.ts";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { acmeDirectory } from "../../quick-proxy/public-names.ts";
import { executeInstead, prepareHost } from "./run.ts";

/** Serves until it receives a signal, then drains the edge and removes its files. */
export async function proxy(options: GlobalOptions & ProxyFlags): Promise<void> {
  if (options.config !== undefined) {
    throw usageError("patina proxy reads no config file; use patina run --config");
  }
  const plan = planProxy(options);
  let isStopping = false;
  const stop = (): void => void (isStopping = true);
  for (const name of STOP_SIGNALS) process.on(name, stop);
  const directory = mkdtempSync(join(tmpdir(), "patina-proxy-"));
  try {
    const file = join(directory, "job.json");
    writeFileSync(file, JSON.stringify(await prepareJob({ plan, directory })));
    // A pending signal would be lost. The second iteration of the event loop has certainly polled for it.
    await setImmediate();
    await setImmediate();
    if (!isStopping)
      executeInstead(new URL("../../quick-proxy/proxy-main.ts", import.meta.url), file);
  } finally {
    for (const name of STOP_SIGNALS) process.off(name, stop);
    rmSync(directory, { recursive: true, force: true });
  }
}

async function prepareJob(job: Pick<ProxyJob, "plan" | "directory">): Promise<ProxyJob> {
  const { plan, directory } = job;
  const token = randomBytes(24).toString("base64url");
  const hasAcme = plan.acmeHosts.length > 0;
  const folder = hasAcme ? acmeDirectory(plan.hosts, plan.acmeUrl) : directory;
  const config = {
    gossip: { standalone: true },
    proxy: { http: plan.http, http3: plan.https !== null, tls: await tlsSection(plan, directory) },
    api: { authz: { "bearer-token": token } },
    ...(hasAcme && acmeSections(plan, folder)),
  };
  const configFile = writeConfigText(folder, configText(withLoopback(config, nameOf(folder))));
  // The flags choose the addresses, and `execve` closes any sockets from a service manager.
  delete process.env["LISTEN_PID"];
  try {
    // The user cannot act on warnings about a generated config.
    const { path } = await prepareHost("edge", { config: configFile }, () => undefined);
    return { ...job, token, configFile, effectiveConfigFile: path, notes: notesOf(plan) };
  } catch (cause) {
    if (!(cause instanceof PatinaError)) throw cause;
    throw new PatinaError(cause.code, cause.message.replaceAll(`${configFile}: `, ""), { cause });
  }
}

function acmeSections({ acmeUrl }: ProxyPlan, folder: string): object {
  const keyFile = join(folder, "edge.key");
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  if (!existsSync(keyFile)) createEdgeKeyFile(keyFile);
  // Behind NAT this host does not know its public address, so the CA is left to check DNS.
  const acme = { check_dns: false, ...(acmeUrl !== undefined && { directory: acmeUrl }) };
  return { certificates: { edge_key_file: keyFile }, acme };
}

async function tlsSection(plan: ProxyPlan, directory: string): Promise<object> {
  const { https } = plan;
  if (https === null) return {};
  const { port } = splitHostPort(https);
  // A redirect needs the port, which is not known in advance if the system chooses it.
  const redirect = port === 0 ? {} : { redirect_http: true, public_port: port };
  const hosts = localHostsOf(plan);
  if (hosts.length === 0) return { addr: https, ...redirect };
  const pems = await issueLocalCertificate(localCaDirectory(), hosts, Date.now());
  const [cert_file, key_file] = [join(directory, "https.pem"), join(directory, "https.key")];
  writeFileSync(cert_file, pems.certificatePem);
  writeFileSync(key_file, pems.keyPem, { mode: 0o600 });
  return { addr: https, certificates: [{ cert_file, key_file }], ...redirect };
}

/** Returns the hosts that get a certificate from the local CA. */
function localHostsOf({ https, hosts, acmeHosts }: ProxyPlan): string[] {
  return https === null ? [] : hosts.filter((host) => !acmeHosts.includes(host));
}

function notesOf(plan: ProxyPlan): string[] {
  return [
    ...(localHostsOf(plan).length === 0 ? [] : [...trustInstructions(localCaDirectory()), ""]),
    ...plan.acmeHosts.map(
      (host) =>
        `The certificate for ${host} comes from ${plan.acmeUrl ?? "Let's Encrypt"}, which must reach this host on port 80 or 443.`,
    ),
  ];
}

const STOP_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
