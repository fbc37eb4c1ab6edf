/**
 * Writes the config file and the certificates of a lab host. Apart from addresses and certificates, the
 * config keeps the defaults, so that scenarios see the timing that operators get.
 */
import { mkdirSync } from "node:fs";
import { stringify } from "smol-toml";
import type { CertificatePems } from "#replica/driver/certificates/certificates.ts";
import { GOSSIP_TLS, issueMemberFiles, writeFiles } from "../../support/host-files.ts";
import { API_TOKEN, type Host, PORTS } from "./host.ts";

/** Sections and keys of a config file. */
export interface ConfigTable {
  readonly [key: string]: unknown;
}

interface HostSetup {
  /** All hosts of the lab. */
  readonly hosts: readonly Host[];
  readonly authority: CertificatePems;
  /** Tables that are merged over the config, in order. A key set to `undefined` is removed. */
  readonly overrides: readonly ConfigTable[];
}

/** Creates the host's directory with everything that `patina` needs to start. */
export async function writeHostFiles(host: Host, setup: HostSetup): Promise<void> {
  const certificates = await issueMemberFiles(setup.authority, [host.ip]);
  const config = setup.overrides.reduce(merge, baseConfig(host, setup.hosts));
  mkdirSync(host.directory, { mode: 0o700 });
  writeFiles(host.directory, { ...certificates, "patina.toml": stringify(config) });
}

function baseConfig(host: Host, hosts: readonly Host[]): ConfigTable {
  const neighbours = hosts.filter(({ region }) => region === host.region);
  const edges = hosts.filter(({ isEdge }) => isEdge);
  const global = {
    db: { path: "./global.db" },
    gossip: gossipSection(host, edges, PORTS.globalGossip),
    api: apiSection(host, PORTS.globalApi),
    gateway: { addr: `${host.ip}:${PORTS.gateway}` },
  };
  return {
    replica: { node: host.name, region: host.region },
    db: { path: "./patina.db" },
    gossip: gossipSection(host, neighbours, PORTS.gossip),
    api: apiSection(host, PORTS.api),
    telemetry: { prometheus: { addr: `${host.managementIp}:${PORTS.metrics}` } },
    // The default of one thread per core would make the results depend on the computer that runs
    // the tests.
    ...(host.isEdge && { proxy: { http: `${host.managementIp}:${PORTS.http}`, threads: 2 } }),
    ...(host.global !== null && { global }),
  };
}

/** Only the first member is a bootstrap address, so the others must be found through gossip. */
function gossipSection(host: Host, members: readonly Host[], port: number): ConfigTable {
  return {
    addr: `${host.ip}:${port}`,
    bootstrap: members.slice(0, 1).map(({ ip }) => `${ip}:${port}`),
    tls: GOSSIP_TLS,
  };
}

function apiSection(host: Host, port: number): ConfigTable {
  return { addr: `${host.managementIp}:${port}`, authz: { "bearer-token": API_TOKEN } };
}

function merge(base: ConfigTable, override: ConfigTable): ConfigTable {
  const merged = { ...base };
  for (const [key, value] of Object.entries(override)) {
    const before = base[key];
    if (value === undefined) delete merged[key];
    else merged[key] = isTable(before) && isTable(value) ? merge(before, value) : value;
  }
  return merged;
}

function isTable(value: unknown): value is ConfigTable {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
