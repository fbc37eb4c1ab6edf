/**
 * Stores the identity that has superseded this copy of a host, so that a restart without peers remembers it.
 * The file needs no cleanup, because a join gives the host a later identity.
 */
import { join } from "node:path";
import { splitHostPort } from "#base/net/host-port.ts";
import { readIdentity } from "../enrollment/host-identity.ts";
import type { HostRecord } from "../enrollment/protocol.ts";
import { readIfPresent, writePrivately } from "../enrollment/record-files.ts";
import { isMoveOf } from "./moves.ts";

/** `identity` must be authentic. */
export async function saveOwnMove(stateFolder: string, identity: string): Promise<void> {
  await writePrivately(fileOf(stateFolder), identity);
}

/** Returns the stored identity if it supersedes `own`, and otherwise null. */
export async function readOwnMove(
  stateFolder: string,
  own: HostRecord | null | undefined,
): Promise<string | null> {
  const identity = await readIfPresent(fileOf(stateFolder));
  const record = readIdentity(identity ?? "");
  return own && record && isMoveOf(own, record) ? identity : null;
}

/** Explains why a copy is not current. `record` is the signer's latest one. */
export function movedText({ name, cluster }: HostRecord): string {
  const { host } = splitHostPort(cluster.address);
  return (
    `the signer has recorded the address ${host} for ${name}, so this copy of that host publishes` +
    " nothing and accepts no writes"
  );
}

function fileOf(stateFolder: string): string {
  return join(stateFolder, "moved-to");
}
