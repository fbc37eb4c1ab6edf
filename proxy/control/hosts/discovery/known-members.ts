/**
 * Lists the other members of a host's cluster without its database. The first host of a cluster has no
 * `gossip.bootstrap`, so only this list distinguishes a lost database from a new cluster.
 *
 * `tls/members.json` is unsuitable, because it includes hosts that have joined but never started. A first host
 * that starts late would wait for them, and they for it.
 */
import { dirname, join } from "node:path";
import { z } from "zod";
import { readStateFile } from "#base/state-file.ts";
import { ipPort } from "#replica/config-fields.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { Cluster } from "../../../config/host-role.ts";
import { RemovalStore } from "../../../removals/removal-store.ts";
import { blockedNamesOf } from "../../../removals/removal.ts";
import { ownRecordOf } from "../enrollment/host-identity.ts";
import { readCertificate } from "../enrollment/host/renewed-files.ts";
import { isRestricted, type HostRecord } from "../enrollment/protocol.ts";
import { CaDirectory } from "../enrollment/signer/ca-directory.ts";
import { activeHosts, HostRegistry, removedNames } from "../enrollment/signer/host-registry.ts";

export type KnownMember = z.infer<typeof knownMember>;

interface Host {
  /** For the global cluster, `gossip` must be that cluster's section. */
  readonly config: Pick<PatinaConfig, "gossip" | "renewal" | "replica" | "signer" | "sources">;
  readonly cluster: Cluster;
  readonly stateFolder: string;
}

const knownMember = z.object({ name: z.string(), address: ipPort });

/**
 * Returns the gossip addresses of members that may have the cluster's data, or none for a host that has
 * bootstrap peers. Rejects if a file is damaged, and the caller must then assume that there are members.
 */
export async function listKnownMembers(host: Host): Promise<string[]> {
  const { gossip, replica } = host.config;
  if (!isFirstHost(gossip) || replica.engine !== "patina") return [];
  const file = knownMembersFileOf(host.config);
  const seen = file === null ? null : await readKnownMembers(file);
  const { recorded, removed } = await readSignerRecords(host, seen !== null);
  const isRemovedByName = blockedNamesOf(new RemovalStore(host.stateFolder).all);
  const others = [...(seen ?? []).filter(({ name }) => !removed.has(name)), ...recorded].filter(
    ({ name, address }) =>
      name !== replica.node &&
      address !== (gossip.external_addr ?? gossip.addr) &&
      isRemovedByName.get(name) !== true,
  );
  // A signer's record has the later address of a host that has moved.
  const addressByName = new Map(others.map(({ name, address }) => [name, address]));
  return [...new Set(addressByName.values())].slice(0, KNOWN_MEMBERS_MAX);
}

/** Returns null for a host that needs no file, or whose certificates Patina does not manage. */
export function knownMembersFileOf({ gossip, renewal }: Host["config"]): string | null {
  const certificateFile = gossip.tls?.client?.cert_file;
  if (renewal === undefined || certificateFile === undefined) return null;
  if (!isFirstHost(gossip)) return null;
  return join(dirname(certificateFile), "known-members.json");
}

/** Returns null if the host has never run in its cluster. Rejects if the file is damaged. */
export function readKnownMembers(file: string): Promise<KnownMember[] | null> {
  const onDamage = (): never => {
    throw new Error(`${file} is damaged`);
  };
  return readStateFile(file, z.array(knownMember), { onDamage });
}

function isFirstHost({
  standalone,
  bootstrap,
  external_addr,
  addr,
}: PatinaConfig["gossip"]): boolean {
  return !standalone && bootstrap.every((entry) => entry === (external_addr ?? addr));
}

async function readSignerRecords(
  { config, cluster }: Host,
  hasRun: boolean,
): Promise<{ recorded: KnownMember[]; removed: ReadonlySet<string> }> {
  const { gossip, signer, replica, sources } = config;
  // A new pod gets the records of all former pods, and has just found that none of them responds.
  if (signer === undefined || (sources.kubernetes !== undefined && !hasRun))
    return { recorded: [], removed: new Set() };
  const list = await new HostRegistry(signer.ca_dir).list();
  const isPerRegion = (await new CaDirectory(signer.ca_dir).global()) !== null;
  const hosts = activeHosts(list);
  const certificate = gossip.tls && (await readCertificate(gossip.tls.cert_file));
  const ownName = (certificate && ownRecordOf(certificate)?.name) ?? replica.node;
  const ownJoinMs = hosts.findLast(({ name }) => name === ownName)?.joinedAtMs ?? Infinity;
  // A host that has joined later gets its first data from this one.
  const mayHaveData = ({ name, joinedAtMs }: HostRecord): boolean =>
    name !== ownName && (hasRun || joinedAtMs < ownJoinMs);
  const membershipOf = (one: HostRecord): HostRecord["global"] => {
    if (cluster === "global") return one.global;
    const isInRegion = !isPerRegion || one.region.toLowerCase() === replica.region.toLowerCase();
    return isInRegion && !isRestricted(one) ? one.cluster : null;
  };
  const recorded = hosts.filter(mayHaveData).flatMap((one) => {
    const address = membershipOf(one)?.address;
    return address === undefined ? [] : { name: one.name, address };
  });
  return { recorded, removed: removedNames(list) };
}

/** As many as a signer puts in `gossip.bootstrap` at most. One complete member ends the wait. */
export const KNOWN_MEMBERS_MAX = 16;
