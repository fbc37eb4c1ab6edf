/** Finds the services in this host's cluster that lead to an address and port, however they are spelled. */
import { addressValue, LOOPBACK } from "#base/net/network-set.ts";
import { restrictedHostOf } from "#model/rows/grants.ts";
import { splitVia } from "#model/rows/service-via.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { Place } from "#routing/types.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";

export interface AddressUser {
  readonly app: string;
  readonly state: string;
  /** The IP address that the service has published. */
  readonly host: string;
}

interface AddressContext {
  readonly config: PatinaConfig;
  readonly targets: LocalTargets;
  readonly store: Pick<StoreClient, "select">;
}

/**
 * Returns the services at a place that this host is about to publish. `isOwn` is true if the address belongs to
 * this host. A program can listen on all addresses of its host, so these are treated as one.
 */
export async function findAddressUsers(
  { config, targets, store }: AddressContext,
  place: Place,
  isOwn: boolean,
): Promise<AddressUser[]> {
  const own = targets.ownAddresses();
  const hosts = isOwn ? [...new Set([place.host, ...own])] : [place.host];
  const patterns = [...hosts.flatMap(patternsOf), ...(isOwn ? LOOPBACK_PATTERNS : [])];
  const sql = `${SERVICES} AND (${patterns.map(() => "s.address LIKE ?").join(" OR ")})`;
  const rows = await store.select(sql, [String(place.port), ...patterns]);
  return rows.flatMap((row) => {
    const [idPrefix = "", app = "", state = "", node, column = "", ofNode = ""] = row.map(String);
    const { address, via } = splitVia(column);
    const { host = "", port } = parseAddress(address) ?? {};
    if (port !== place.port || !(hosts.includes(host) || (isOwn && LOOPBACK.has(host)))) return [];
    const nodeIp = parseAddress(ofNode)?.host ?? "";
    const isRestricted = restrictedHostOf(idPrefix) !== null;
    const isHere =
      (via?.split("@")[0] ?? node) === config.replica.node ||
      (!isRestricted && (LOOPBACK.has(nodeIp) || own.includes(nodeIp)));
    const isPerHost =
      LOOPBACK.has(host) ||
      targets.isOnBridge(host) ||
      // A restricted host can relay any address that it calls local.
      (via !== undefined && isRestricted && !via.includes(`@${address.replace(/\d+$/, "")}`)) ||
      (via !== undefined && !isOwn && config.relay.mode === "on" && isRelayed(targets, place));
    return isHere || !isPerHost ? [{ app, state, host }] : [];
  });
}

function isRelayed(targets: LocalTargets, place: Place): boolean {
  return targets.isLocal(place) && !targets.isDirect(place);
}

/** Returns `LIKE` patterns for the last part of an address, which match all of its spellings and few others. */
function patternsOf(host: string): string[] {
  const value = BigInt(addressValue(host) ?? 0);
  const octet = value & 0xffn;
  const group = value & 0xffffn;
  return [`%.${octet}:%`, `%.${octet}]%`, group === 0n ? "%]%" : `%${group.toString(16)}]%`];
}

const LOOPBACK_PATTERNS = ["%127.%", "[%:7f%", "[%1]%"];
/** The table has no index on addresses. The cheap test for the port skips most rows. */
const SERVICES = `SELECT DISTINCT substr(m.id, 1, instr(m.id, '~')), m.app_id, m.state, m.node_id, s.address, coalesce(n.address, '')
  FROM patina_services s CROSS JOIN patina_machines m ON m.id = s.machine_id
  LEFT JOIN patina_nodes n ON n.id = m.node_id WHERE instr(s.address, ?)`;
