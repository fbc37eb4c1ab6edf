/** Announces a host's new address in its own cluster, which a signer in another region cannot do. */
import { errorText } from "#base/errors.ts";
import { isLoopbackHost } from "#base/net/host-port.ts";
import { pendingArrivalFileOf, type Arrival } from "#proxy/control/hosts/addresses/arrival.ts";
import { writePrivately } from "#proxy/control/hosts/enrollment/record-files.ts";
import { queryMember } from "#proxy/control/hosts/uplink/queries.ts";
import { loadConfig, stateFolderOf } from "../config/config-file.ts";
import { remark } from "../terminal/output.ts";
import { readListedMembers } from "#proxy/control/hosts/enrollment/host/renewed-files.ts";

/** A failure is only a warning, because the host records its arrival when it starts. */
export async function announceArrival(
  configFile: string,
  response: { readonly arrival?: Arrival | undefined; readonly members?: readonly string[] },
): Promise<void> {
  const { arrival } = response;
  if (arrival === undefined) return;
  const { ip, formerIp, isSuccessor } = arrival;
  if (isLoopbackHost(ip) && isSuccessor !== true) return;
  const { config } = loadConfig({ file: configFile, mode: "agent" });
  const { uplink, gossip } = config;
  const { ca_file = "", client } = gossip.tls ?? {};
  const files = uplink ?? (client && { ...client, ca_file });
  if (files === undefined) return;
  const members = new Set([
    ...(response.members ?? (await readListedMembers(files.cert_file))),
    ...(uplink?.members ?? gossip.bootstrap),
  ]);
  const failures: string[] = [];
  for (const address of members.values().take(ATTEMPTS_MAX)) {
    try {
      const query = { kind: "arrival", formerIp, isSuccessor } as const;
      return void (await queryMember(address, query, { files, responseMs: RESPONSE_MS }));
    } catch (error) {
      failures.push(`${address}: ${errorText(error)}`);
    }
  }
  // A restricted host's member does the same when the host connects and sends its list.
  const pending = JSON.stringify({ ...arrival, savedAtMs: Date.now() });
  if (uplink === undefined)
    await writePrivately(pendingArrivalFileOf(stateFolderOf(config)), pending);
  if (failures.length === 0) return;
  remark(
    `warning: no member has recorded that ${ip} belongs to this host, so it may receive an earlier host's` +
      ` requests until it starts. Allow TCP to the members' gossip port. ${failures[0]}`,
  );
}

const ATTEMPTS_MAX = 8;
/** The member pings the earlier hosts and waits for the edges, and may first have to catch up. */
const RESPONSE_MS = 15_000;
