/** `patina hosts`: lists the hosts that have joined, and denies renewal to removed ones. */
import { errorText, PatinaError } from "#base/errors.ts";
import { exchangeHosts } from "../../proxy/control/enrollment/signer-peers.ts";
import { openSigningHost } from "../enrollment/signing-host.ts";
import { print, printJson } from "../terminal/output.ts";
import { alignColumns } from "../terminal/text-table.ts";
import type { GlobalOptions } from "./client/targets.ts";

export async function list(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const { hosts, removed } = await (await openSigningHost(options)).hosts.list();
  const removedIds = new Set(removed);
  const views = hosts.map(({ id, name, role, region, cluster, joinedAtMs }) => ({
    name,
    role,
    region,
    address: cluster.address,
    state: removedIds.has(id) ? "removed" : "joined",
    joinedAt: new Date(joinedAtMs).toISOString(),
  }));
  if (options.json === true) return printJson(views);
  const rows = views.map(({ name, role, region, address, state }) => [
    name,
    role,
    region,
    address,
    state,
  ]);
  print(alignColumns([["NAME", "ROLE", "REGION", "ADDRESS", "STATE"], ...rows]));
}

/** Records the removal and sends it to the other signers. Fails if one of them has not received it. */
export async function remove(name: string, options: GlobalOptions): Promise<void> {
  const host = await openSigningHost(options);
  const { peers, certificate_days } = host.signer;
  const exchange = async (): Promise<string[]> => {
    const results = await Promise.allSettled(peers.map((peer) => exchangeHosts(peer, host)));
    return results.flatMap((one) => (one.status === "rejected" ? [errorText(one.reason)] : []));
  };
  // The host may have just joined through another signer. Failures are reported after the removal.
  await exchange();
  const records = (await host.hosts.list()).hosts.filter((record) => record.name === name);
  if (records.length === 0) {
    throw new PatinaError("USAGE", `no host named ${name} has joined; see patina hosts list`);
  }
  for (const { id } of records) await host.hosts.remove(id);
  print([
    `Removed ${name}. It cannot renew its certificates, but they stay valid for up to`,
    `${certificate_days} days. To lock it out sooner, rotate the CA.`,
  ]);
  const failures = await exchange();
  if (failures.length === 0) return;
  const effect = `these signers can renew ${name} until they reach this one, which they try every minute`;
  throw new PatinaError("SIGNER_UNREACHABLE", [...failures, effect].join("\n"));
}
