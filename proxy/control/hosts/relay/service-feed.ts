/** Sends the relay each service that this host has recorded as local, while its machine is started. */
import { restrictedMachineId } from "#model/rows/grants.ts";
import { CONNECT_AS_SERVICE } from "#model/rows/service-attributes.ts";
import { splitVia } from "#model/rows/service-via.ts";
import { sourceChoiceOf, sourceIpOf } from "#model/rows/source-address.ts";
import { type RowKey, TableFollower, watchKeys } from "#replica/store/thread/table-follower.ts";
import { parseTarget } from "#routing/table/service-place.ts";
import type { NamedService } from "../../../relay/protocol.ts";
import { SERVICES_PUBLISHED, SERVICES_WANTED } from "../../../relay/topics.ts";
import type { ThreadBus } from "../../../threads/thread-bus.ts";
import { recordOf } from "../../apps/objects/local-services.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { ControlContext } from "../../service.ts";

export interface RelayTaskParts {
  readonly publisher: Publisher;
  readonly bus: ThreadBus;
  readonly signal: AbortSignal;
  readonly onError: (error: unknown) => void;
}

/** Resolves when the first complete list has been sent. */
export async function followServices(
  { config, replica: { store } }: ControlContext,
  { publisher, bus, signal, onError }: RelayTaskParts,
): Promise<void> {
  const all = new Map<string, NamedService[]>();
  const recordsOf = (id: unknown) =>
    publisher.origins.get(objectKey("machines", String(id)))?.local;
  const readKeys = async (keys: string): Promise<void> => {
    const byMachine = new Map<string, NamedService[]>();
    for (const row of await store.select(STARTED_SERVICES, [keys])) {
      const [id = "", appId = "", name = "", column = "", protocol = "", connectAs] =
        row.map(String);
      const services = byMachine.getOrInsert(id, []);
      const { address } = splitVia(column);
      const place = parseTarget(address);
      if (place === null || !recordsOf(id)?.includes(recordOf({ appId }, { name, address })))
        continue;
      const machineId = config.uplink ? restrictedMachineId(publisher.nodeId, id) : id;
      const choice = sourceChoiceOf({ ...place, protocol }, connectAs || undefined);
      const sourceIp = sourceIpOf(choice, config.local_services.tcp_connect_as);
      services.push({ ...place, sourceIp, machineId, appId, serviceName: name });
    }
    for (const [id, services] of byMachine) {
      if (services.length === 0) all.delete(id);
      else all.set(id, services);
    }
    if (!signal.aborted) bus.publish(SERVICES_PUBLISHED, { isComplete: false, byMachine });
  };
  // Most changes in a cluster concern the machines of other hosts.
  const onKeys = (keys: readonly RowKey[]): void =>
    follower.add(keys.flatMap(([id]) => (recordsOf(id) ? [[String(id)]] : [])));
  const readAll = async () => onKeys(Array.from(publisher.origins.values(), ({ id }) => [id]));
  const follower = new TableFollower({ store, table: "machines", readAll, readKeys, onError });
  signal.addEventListener("abort", () => follower.stop());
  publisher.records.onLocalChange = (id) => follower.add([[id]]);
  for (const table of ["machines", "services", "checks"]) {
    const only = table === "checks" ? new RegExp(CONNECT_AS_SERVICE) : undefined;
    const watch = await watchKeys(store, table, { onKeys, ...(only && { only }) });
    signal.addEventListener("abort", () => watch?.close());
  }
  await follower.restart();
  sendServices(bus, all);
}

/** Sends the relay the complete list, now and whenever a relay requests it. */
function sendServices(bus: ThreadBus, byMachine: Map<string, NamedService[]>): void {
  const sendAll = (): void => bus.publish(SERVICES_PUBLISHED, { isComplete: true, byMachine });
  bus.subscribe(SERVICES_WANTED, sendAll);
  sendAll();
}

/** Returns at least one row for each key. */
const STARTED_SERVICES = `SELECT k.value ->> 0, m.app_id, s.name, s.address, s.protocol,
  coalesce(c.status, '') FROM json_each(?) k
  LEFT JOIN patina_machines m ON m.id = k.value ->> 0 AND m.state = 'started'
  LEFT JOIN patina_services s ON s.machine_id = m.id
  LEFT JOIN patina_checks c ON c.machine_id = m.id AND c.service = '${CONNECT_AS_SERVICE}' AND c.name = s.name`;
