/** Opens the signer's files for the commands that manage join tokens and hosts. */
import { statSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { usageError } from "../errors.ts";
import { exchangeHosts } from "#proxy/control/hosts/enrollment/signer/signer-peers.ts";
import type { SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { HostRegistry } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import { TokenStore } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import type { BackendOptions } from "#replica/driver/quic/options.ts";
import { configFileOf, type GlobalOptions } from "../commands/client/targets.ts";
import { loadConfig, stateFolderOf } from "../config/config-file.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";

export interface SigningHost {
  readonly signer: SignerConfig;
  /** The signing host's own region. */
  readonly region: string;
  /** The signing host's own node name. */
  readonly node: string;
  readonly stateFolder: string;
  /** The QUIC backend with which commands contact other hosts. */
  readonly quic: BackendOptions;
  readonly directory: CaDirectory;
  readonly hosts: HostRegistry;
  readonly tokens: TokenStore;
}

/** Throws `USAGE` if the config has no `[signer]` section, and `SIGNER_STATE` if the CA is missing. */
export async function openSigningHost(options: GlobalOptions): Promise<SigningHost> {
  const file = configFileOf(options);
  const { config } = loadConfig({ file, environment: process.env, mode: "agent" });
  const { signer, replica } = config;
  if (signer === undefined) {
    const fix = "run the command on the host where you ran patina init";
    throw usageError(`${file} has no [signer] section; ${fix}`);
  }
  const { ca_dir } = signer;
  const directory = new CaDirectory(ca_dir);
  await directory.root();
  requireOwner(ca_dir);
  const hosts = new HostRegistry(ca_dir);
  const tokens = new TokenStore(ca_dir);
  const { region, node } = replica;
  const quic = { backend: config.gossip.quic_backend, addonPath: http3AddonPath() };
  const stateFolder = stateFolderOf(config);
  return { signer, region, node, stateFolder, quic, directory, hosts, tokens };
}

/** Throws `USAGE` unless this user owns `path`. Patina could not read the files that root adds to it. */
export function requireOwner(path: string): void {
  const { uid } = statSync(path);
  if (uid === process.geteuid?.()) return;
  throw usageError(`${path} belongs to another user; run the command with sudo -u '#${uid}'`);
}

/** Exchanges the records of hosts with the other signers. Returns the reason for each one that could not be reached. */
export async function exchangeWithSigners(host: SigningHost): Promise<string[]> {
  const results = await Promise.allSettled(
    host.signer.peers.map((peer) => exchangeHosts(peer, host)),
  );
  return results.flatMap((one) => (one.status === "rejected" ? [errorText(one.reason)] : []));
}
