/** Builds the certificates and config files of the hosts that tests and benchmarks start. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { joinHostPort } from "#base/net/host-port.ts";
import {
  type CertificatePems,
  issueClientCertificate,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";

/** Config keys by section. */
export type ConfigSections = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

/** The ports that a host listens on. */
export interface Ports {
  readonly gossip: number;
  readonly api: number;
  readonly metrics: number;
  readonly http: number;
}

/** A host whose listeners share one loopback address. */
export interface LoopbackHost {
  readonly name: string;
  readonly region: string;
  readonly ip: string;
  readonly ports: Ports;
  readonly isEdge: boolean;
  readonly isRestricted: boolean;
  /** Gossip addresses of the bootstrap peers, or of a restricted host's members. */
  readonly bootstrap: readonly string[];
}

/** Watchdog limits that are long enough that load from other tests is never mistaken for a stall. */
export const PATIENT_WATCHDOG = {
  watchdog: {
    steady_ms: 10_000,
    apply_ms: 10_000,
    boot_ms: 60_000,
    silence_ms: 30_000,
    standby_ms: 0,
  },
};

const CLIENT_TLS = { cert_file: "client.pem", key_file: "client.key" };

/** The section `gossip.tls` for the files of `issueMemberFiles`. */
export const GOSSIP_TLS = {
  cert_file: "server.pem",
  key_file: "server.key",
  ca_file: "ca.pem",
  client: CLIENT_TLS,
};

/** Issues the certificates of a cluster member, and returns their contents by file name. */
export async function issueMemberFiles(
  authority: CertificatePems,
  addresses: readonly string[],
): Promise<Record<string, string>> {
  const nowMs = Date.now();
  const server = await issueServerCertificate(authority, { nowMs, addresses });
  return {
    ...clientFiles(authority, await issueClientCertificate(authority, { nowMs })),
    "server.pem": server.certificatePem,
    "server.key": server.keyPem,
  };
}

/** Returns a client's certificates by file name. A restricted host has no others. */
export function clientFiles(
  authority: CertificatePems,
  client: CertificatePems,
): Record<string, string> {
  return {
    "ca.pem": authority.certificatePem,
    "client.pem": client.certificatePem,
    "client.key": client.keyPem,
  };
}

/** Writes files that only their owner can read, and creates the directory if necessary. */
export function writeFiles(directory: string, files: Readonly<Record<string, string>>): void {
  mkdirSync(directory, { recursive: true });
  for (const [name, text] of Object.entries(files)) {
    writeFileSync(join(directory, name), text, { mode: 0o600 });
  }
}

/** Returns the admin token that the host of this database has generated, if it has. */
export function generatedToken(databaseFile: string): string | undefined {
  const file = `${databaseFile}.admin-token`;
  return existsSync(file) ? readFileSync(file, "utf8").trim() : undefined;
}

/** Returns a config with the `lan` preset and mTLS. The keys of later overrides take priority. */
export function loopbackConfig(
  { name, region, ip, ports, isEdge, isRestricted, bootstrap }: LoopbackHost,
  ...overrides: readonly ConfigSections[]
): Record<string, Record<string, unknown>> {
  const at = (port: number): string => joinHostPort(ip, port);
  const sections: Record<string, Record<string, unknown>> = {
    db: { path: "./patina.db" },
    gossip: isRestricted
      ? { standalone: true }
      : { addr: at(ports.gossip), bootstrap, preset: "lan", tls: GOSSIP_TLS },
    api: { addr: at(ports.api) },
    replica: { node: name, region },
    telemetry: { prometheus: { addr: at(ports.metrics) } },
    // A standby would start in the middle of a test or a measurement. Those that need one enable it.
    watchdog: { standby_ms: 0 },
    ...(isEdge && { proxy: { http: at(ports.http), threads: 1 } }),
    ...(isRestricted && { uplink: { members: bootstrap, ca_file: "ca.pem", ...CLIENT_TLS } }),
  };
  for (const [section, keys] of overrides.flatMap((override) => Object.entries(override))) {
    sections[section] = { ...sections[section], ...keys };
  }
  return sections;
}
