/** `patina init`: creates a cluster's CA, and the certificates and config of its first host. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { assert } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { isPrivate } from "#base/net/private-networks.ts";
import { usageError } from "../../errors.ts";
import { signerSection } from "#proxy/config/enrollment-sections.ts";
import { NEW_CLUSTER_KEYS } from "#proxy/config/new-cluster-keys.ts";
import { EDGE_SECRETS } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { Rejection, type Role } from "#proxy/control/hosts/enrollment/protocol.ts";
import { Signer } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import { defaultNodeName } from "../../config/node-name.ts";
import { durationFlag } from "../../enrollment/boot.ts";
import { defaultIp, requireSameVersion, withUsableAddress } from "../../enrollment/host-address.ts";
import { addressesOf, TLS_DIRECTORY } from "../../enrollment/host-config.ts";
import {
  configFlagOf,
  displayPath,
  generateHostKeys,
  hostPathsOf,
  ipFlag,
  keyRequestsOf,
  nameFlag,
  rejectExisting,
  startCommandOf,
  writeHostFiles,
  type HostOptions,
  type HostPaths,
} from "../../enrollment/host-files.ts";
import { newSecureDefaults } from "../../enrollment/secure-defaults.ts";
import { openSigningHost } from "../../enrollment/signing-host.ts";
import { print } from "../../terminal/output.ts";
import { createToken } from "./join-token.ts";

export interface InitOptions extends HostOptions {
  readonly role: Role;
  readonly region: string;
  readonly externalAddr?: string;
  readonly clusterPerRegion?: boolean;
  /** False with `--no-join`. */
  readonly join: boolean;
  readonly ephemeral?: string;
  readonly ca?: string;
  readonly member?: string[];
  readonly wait?: string;
}

/** Never overwrites a file, and removes what it has created if it fails. */
export async function init(options: InitOptions): Promise<void> {
  if (options.member !== undefined)
    throw usageError("--member is for an existing cluster, so it needs --ca");
  const paths = hostPathsOf(options);
  const created = ["ca", TLS_DIRECTORY.cluster, EDGE_SECRETS].map((name) =>
    join(paths.dataDirectory, name),
  );
  rejectExisting([paths.configFile, ...created]);
  let cluster: NewCluster;
  try {
    cluster = await createCluster(paths, await withUsableAddress(options));
  } catch (error) {
    for (const path of created) rmSync(path, { recursive: true, force: true });
    throw error;
  }
  const flag = configFlagOf(options);
  print([
    cluster.summary,
    `  config   ${displayPath(paths.configFile)}`,
    `  CA keys  ${displayPath(join(paths.dataDirectory, "ca"))} (keep them secret, and back them up)`,
    ...cluster.notes,
    "",
    "Start this host:",
    `  ${startCommandOf(options.role, options)}`,
    "",
  ]);
  if ((options.addr ?? options.externalAddr) === undefined && isPrivate(defaultIp())) {
    print([
      "This host's address is private. If hosts in other networks must join, first run this, and",
      "then create a new token:",
      `  patina init --ca ${displayPath(join(paths.dataDirectory, "ca"))} --external-addr PUBLIC_IP${flag}`,
      "",
    ]);
  }
  if (!options.join)
    return print("Joining is disabled. To enable it, set signer.allow_join = true.");
  const host = await openSigningHost(options);
  const token = await createToken(host, { role: "worker", ttl: "1h" });
  print([
    "Then add a worker host by running this on it. The token works once, for an hour:",
    `  patina join ${token}`,
    "",
    "Create a token for each further host:",
    `  patina join-token create --role worker|edge --region REGION${flag}`,
  ]);
}

/** Returns the record, addresses and `[signer]` section that the flags describe. Throws `USAGE`. */
export function describeSigner(paths: HostPaths, options: InitOptions) {
  const { role, addr, externalAddr, set, ephemeral } = options;
  const name = nameFlag("--name", options.name ?? defaultNodeName());
  const region = nameFlag("--region", options.region).toLowerCase();
  const localIp = ipFlag("--addr", addr ?? defaultIp(externalAddr));
  const ip = externalAddr === undefined ? localIp : ipFlag("--external-addr", externalAddr);
  requireSameVersion(localIp, ip);
  const addresses = addressesOf(localIp, set);
  const listen = addresses["signer.addr"];
  const external_addr = joinHostPort(ip, splitHostPort(listen).port);
  const section = {
    addr: listen,
    ...(external_addr !== listen && { external_addr }),
    ca_dir: join(paths.dataPath, "ca"),
    allow_join: options.join,
  };
  const admission = {
    name,
    role,
    region,
    ip,
    ...(externalAddr !== undefined && { isAssigned: true }),
    ...(ephemeral !== undefined && {
      expireAfterMs: durationFlag("--ephemeral", ephemeral, 1_000),
    }),
  };
  return { admission, addresses, section };
}

interface NewCluster {
  /** A line that describes the first host. */
  readonly summary: string;
  readonly notes: readonly string[];
}

async function createCluster(paths: HostPaths, options: InitOptions): Promise<NewCluster> {
  const { set, clusterPerRegion: isPerRegion = false } = options;
  const { admission, addresses, section } = describeSigner(paths, options);
  const { name, role, region, ip } = admission;
  const signer = new Signer({
    config: signerSection.parse({ ...section, ca_dir: join(paths.dataDirectory, "ca") }),
    own: { region, gossip: { bootstrap: [] }, globalGossip: null },
    nowMs: () => Date.now(),
  });
  await signer.directory.initialize({ isPerRegion });
  await signer.directory.createEdgeKey();
  await signer.directory.saveInheritedKeys(NEW_CLUSTER_KEYS);
  const defaults = newSecureDefaults(paths.configFile, set);
  await signer.directory.saveSecureDefaults(defaults);
  if (isPerRegion) await signer.directory.addRegion(region);
  const keys = await generateHostKeys();
  const grant = await signer.admitSigner(admission, keyRequestsOf(keys, addresses));
  assert(!(grant instanceof Rejection), "a new cluster must accept its first host");
  const source = { grant: { ...grant, secure: defaults }, addresses, signer: section, set };
  const notes = await writeHostFiles(paths, keys, source);
  const summary = `Created a cluster with the ${role} ${name} at ${ip}, in the region ${region}.`;
  return { summary, notes };
}
