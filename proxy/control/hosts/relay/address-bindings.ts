/**
 * Binds the machines that this host publishes at other hosts' addresses to those hosts. No relay can vouch
 * for such a machine, so this host cordons it when its address passes to another host.
 */
import { serialTask } from "#base/serial-task.ts";
import { repeat } from "#base/periodic-task.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import { readIdentity } from "../enrollment/host-identity.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { ControlContext } from "../../service.ts";
import { RESTRICTED_HOSTS_SERVICE } from "../uplink/member/service.ts";
import type { RelayTaskParts } from "./service-feed.ts";

/** A host whose row has a certain IP address. */
export interface Resident {
  readonly name: string;
  /** The name and, for a member, its key, because a successor can reuse the name. */
  readonly identity: string;
  readonly gossipPort: number | undefined;
  readonly isUp: boolean;
}

/** Returns the host that has taken an address from the `bound` ones. Live hosts can share an address. */
export function successorAmong(
  residents: readonly Resident[],
  bound: readonly string[],
): Resident | undefined {
  const live = residents.filter(({ identity, isUp }) => isUp && bound.includes(identity));
  // A replacement can be faster than the failure detector, but two members cannot have the same port.
  return residents.find(
    ({ identity, gossipPort }) =>
      !bound.includes(identity) &&
      live.every((one) => gossipPort !== undefined && one.gossipPort === gossipPort),
  );
}

export async function watchAddressOwners(
  context: ControlContext,
  parts: RelayTaskParts,
): Promise<void> {
  const { publisher, signal, onError } = parts;
  const bound = publisher.records.select(({ hostsByIp }) => hostsByIp !== undefined);
  const review = serialTask(async () => {
    const origins = [...bound.values()];
    if (origins.length === 0 || signal.aborted) return;
    const residents = await readResidents(context);
    for (const { id } of origins) await reviewMachine(id, residents, parts);
  });
  const run = (): void => void review().catch(onError);
  const watch = await watchKeys(context.replica.store, "nodes", { onKeys: run });
  context.resources.defer(() => watch?.close());
  context.resources.use(repeat(REVIEW_MS, run));
}

async function reviewMachine(
  id: string,
  residentsByIp: ReadonlyMap<string, readonly Resident[]>,
  { publisher }: Pick<RelayTaskParts, "publisher">,
): Promise<void> {
  const origin = publisher.origins.get(objectKey("machines", id));
  if (origin === undefined) return;
  const changes: Record<string, string[]> = {};
  let report: string | undefined;
  for (const [ip, bound] of Object.entries(origin.hostsByIp ?? {})) {
    const residents = residentsByIp.get(ip) ?? [];
    const successor = successorAmong(residents, bound);
    if (successor === undefined) continue;
    changes[ip] = residents.map(({ identity }) => identity);
    if (
      bound.length === 0 ||
      (await publisher.backend.get("machines", id))?.nodeId !== publisher.nodeId
    )
      continue;
    await publisher.backend.act({ kind: "cordon", id, isCordoned: true });
    report = `the machine ${id} was cordoned, because its address ${ip} has passed to the new host ${successor.name}`;
  }
  if (Object.keys(changes).length > 0 && publisher.records.isCurrent(id, origin))
    await publisher.saveOrigin({ ...origin, hostsByIp: { ...origin.hostsByIp, ...changes } });
  if (report !== undefined) await publisher.cordons.reportReusedAddress(id, report);
}

async function readResidents({ replica, find }: ControlContext): Promise<Map<string, Resident[]>> {
  const restricted = find(RESTRICTED_HOSTS_SERVICE)?.summary() ?? [];
  const live = new Set([
    ...replica.direct.members(),
    ...restricted.flatMap(({ name, state }) => (state === "down" ? [] : name)),
  ]);
  const byIp = new Map<string, Resident[]>();
  for (const row of await replica.store.select(HOSTS, [])) {
    const [name = "", kind, actorId = "", address = "", registration = ""] = row.map(String);
    const key = readIdentity(String(parseObject(registration)?.["identity"]))?.id;
    if (kind !== "restricted" && key === undefined) continue;
    const { host = address, port: gossipPort } = parseAddress(address) ?? {};
    const isUp = live.has(kind === "restricted" ? name : actorId);
    byIp.getOrInsert(host, []).push({ name, identity: `${name}/${key ?? ""}`, gossipPort, isUp });
  }
  return byIp;
}

const HOSTS = `SELECT n.id, n.kind, lower(n.actor_id), n.address, r.address FROM patina_nodes n
  LEFT JOIN patina_nodes r ON r.id = 'actor/' || lower(n.actor_id) || '/' || n.id
  WHERE n.kind IN ('edge', 'worker', 'restricted')`;
const REVIEW_MS = 1_000;
