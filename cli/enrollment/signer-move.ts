/** Finds out whether another copy of a signer's host has moved, which this copy's own records cannot show. */
import type { PatinaConfig } from "#proxy/config/config.ts";
import { isMoveOf } from "#proxy/control/hosts/copies/moves.ts";
import { readOwnMove } from "#proxy/control/hosts/copies/own-move.ts";
import { readListedMembers } from "#proxy/control/hosts/enrollment/host/renewed-files.ts";
import type { HostRecord } from "#proxy/control/hosts/enrollment/protocol.ts";
import { signedRecordOf } from "#proxy/control/hosts/enrollment/signer/certified-record.ts";
import { activeHosts } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import type { Signer } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import { queryMember } from "#proxy/control/hosts/uplink/queries.ts";
import { stateFolderOf } from "../config/config-file.ts";

/** Returns the superseding identity from this host's file or from a member, or null if neither has one. */
export async function findOwnMove(
  config: PatinaConfig,
  own: HostRecord,
  signer: Signer,
): Promise<{ identity: string; record: HostRecord } | null> {
  const identity =
    (await readOwnMove(stateFolderOf(config), own)) ?? (await queryMembers(config, own, signer));
  const record = identity === null ? null : await signedRecordOf(identity, signer.directory);
  return identity !== null && record !== null && isMoveOf(own, record)
    ? { identity, record }
    : null;
}

async function queryMembers(
  { gossip }: PatinaConfig,
  own: HostRecord,
  signer: Signer,
): Promise<string | null> {
  const { ca_file, client } = gossip.tls ?? {};
  if (ca_file === undefined || client === undefined) return null;
  const recorded = activeHosts(await signer.hosts.list())
    .filter(
      ({ id, role, region }) => id !== own.id && role !== "restricted" && region === own.region,
    )
    .map(({ cluster }) => cluster.address);
  const members = new Set([...(await readListedMembers(client.cert_file)), ...recorded]);
  const signal = AbortSignal.timeout(WAIT_MS);
  const options = { files: { ...client, ca_file }, responseMs: WAIT_MS, signal };
  // A signer must be able to start while all members are down.
  const results = await Promise.allSettled(
    [...members].slice(0, QUERIES_MAX).map((one) => queryMember(one, { kind: "move" }, options)),
  );
  const identities = results.map((one) => (one.status === "fulfilled" ? one.value.identity : null));
  return identities.find((one) => typeof one === "string") ?? null;
}

const QUERIES_MAX = 8;
const WAIT_MS = 2_000;
