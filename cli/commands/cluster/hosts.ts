/** `patina hosts`: lists the hosts that have joined, and removes hosts. */
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { usageError } from "../../errors.ts";
import { isRestricted, type HostRecord } from "#proxy/control/hosts/enrollment/protocol.ts";
import { RemovalIssuer } from "#proxy/control/hosts/enrollment/signer/removal-issuer.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { describeOutcomes, sendRemovals } from "../../enrollment/removal-report.ts";
import {
  describeOtherNames,
  disposeOfObjects,
  type ObjectDisposal,
} from "../../enrollment/removed-objects.ts";
import {
  exchangeWithSigners,
  openSigningHost,
  type SigningHost,
} from "../../enrollment/signing-host.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import { listObjects } from "../client/objects-client.ts";
import { apiTarget, type GlobalOptions } from "../client/targets.ts";
import { printFirst } from "../../terminal/long-output.ts";

export async function list(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const { hosts, removed } = await (await openSigningHost(options)).hosts.list();
  const removedIds = new Set(removed);
  const drained = await listDrained(options);
  const views = hosts.map(({ id, name, role, region, pool, cluster, joinedAtMs }) => ({
    name,
    role,
    region,
    pool,
    address: role === "restricted" ? splitHostPort(cluster.address).host : cluster.address,
    state: removedIds.has(id) ? "removed" : "joined",
    ...(drained.has(name) && !removedIds.has(id) && { drained: true }),
    joinedAt: new Date(joinedAtMs).toISOString(),
  }));
  if (options.json === true) return printJson(views);
  const hasPools = views.some(({ pool }) => pool !== undefined);
  // A host that has been readmitted with new keys also has a record for its former keys.
  const current = [...Map.groupBy(views, ({ name }) => name).values()].flatMap((namesakes) => {
    const active = namesakes.filter(({ state }) => state === "joined");
    return active.length > 0 ? active : namesakes.slice(-1);
  });
  const rows = current.map(({ name, role, region, address, state, pool = "-", ...view }) => {
    const shown = isOutboundOnly({ ip: address }) ? "outbound-only" : address;
    return [
      name,
      role,
      region,
      shown,
      view.drained ? "drained" : state,
      ...(hasPools ? [pool] : []),
    ];
  });
  const head = ["NAME", "ROLE", "REGION", "ADDRESS", "STATE", ...(hasPools ? ["POOL"] : [])];
  printFirst(rows, (shown) => print(alignColumns([head, ...shown])));
}

/** The signer's records are files, so the list also works while this host is stopped. */
async function listDrained({ config }: GlobalOptions): Promise<Set<string>> {
  try {
    const api = apiTarget(config === undefined ? {} : { config });
    const nodes = await listObjects<{ id: string; drained?: boolean }>(api, "nodes");
    return new Set(nodes.flatMap(({ id, drained }) => (drained === true ? id : [])));
  } catch (error) {
    remark(`warning: the list does not show which hosts are drained: ${errorText(error)}`);
    return new Set();
  }
}

/**
 * Records the removal, and sends it to the other signers and to every host. Fails if a signer has not
 * received it. It is safe to repeat.
 */
export async function remove(
  name: string,
  options: GlobalOptions & { readonly objects?: ObjectDisposal; readonly token?: string },
): Promise<void> {
  const host = await openSigningHost(options);
  // The host may have just joined through another signer. Failures are reported after the removal.
  await exchangeWithSigners(host);
  const { hosts } = await host.hosts.list();
  const records = hosts.filter((record) => record.name === name);
  const latest = records.at(-1);
  if (latest === undefined) {
    throw usageError(
      `this signer has no record of a host named ${name}; see patina hosts list.` +
        " If that host joined at another signer, copy that signer's hosts directory into signer.ca_dir." +
        " If it never joined through a signer, delete its row with DELETE /v1/nodes/ID?take_over=true",
    );
  }
  const region = host.region.toLowerCase();
  const isElsewhere = latest.region !== region && (await host.directory.global()) !== null;
  if (options.objects !== undefined && isElsewhere && options.apiAddr === undefined) {
    const fix = `pass --api-addr and --token for the API of a host in ${latest.region}`;
    throw usageError(`the objects of ${name} are in another cluster; ${fix}`);
  }
  for (const { id } of records) await host.hosts.remove(id);
  const issuer = new RemovalIssuer(host);
  const [outcomes, failures] = await Promise.all([
    sendRemovals(latest, host, issuer),
    exchangeWithSigners(host),
    // This host's replica spreads the removal to the hosts that the command cannot reach.
    issuer.issue(region, Date.now()).then((all) => storeRemovals(host.stateFolder, all)),
  ]);
  print([...describeOutcomes(name, outcomes), ...(await describeSecrets(latest, host))]);
  print(
    options.objects === undefined
      ? ["Its objects remain. Run this command with --objects delete or --objects take-over."]
      : await disposeOfObjects(name, options.objects, apiTarget(options)),
  );
  // A restricted host's name is in its certificate.
  if (!isRestricted(latest)) {
    const joined = hosts.map((record) => record.name);
    remark(
      isElsewhere && options.apiAddr === undefined
        ? `To check whether ${name} has machines under another name, pass --api-addr and --token for the API of a host in ${latest.region}.`
        : await describeOtherNames(
            { name, address: latest.cluster.address },
            joined,
            apiTarget(options),
          ),
    );
  }
  if (failures.length === 0) return;
  const effect = `these signers can renew ${name} until they reach this one, which they try every minute`;
  throw new PatinaError("SIGNER_UNREACHABLE", [...failures, effect].join("\n"));
}

/** Returns a warning for each secret that the removed host may have and that a removal does not revoke. */
async function describeSecrets(record: HostRecord, host: SigningHost): Promise<string[]> {
  const { name, role, tokenId } = record;
  const lines: string[] = [];
  if (isRestricted(record)) {
    lines.push(`A host that joins as ${name} gets any grant of that name. See patina grants list.`);
  } else if (tokenId === null || name === host.node || host.signer.peers.length > 0) {
    lines.push(`If ${name} is or was a signer, it has the CA keys. Rotate the CA in that case.`);
  }
  if (role === "edge" && (await host.directory.edgePublicKey()) !== null) {
    lines.push("It has the edge key. If it was compromised, rotate that key too.");
  }
  const token = (await host.tokens.list()).find(({ id }) => id === tokenId);
  if (token?.isReusable === true && token.expiresAtMs > Date.now()) {
    lines.push(`Its join token is still valid. Run patina join-token revoke ${token.id}.`);
  }
  return lines;
}
