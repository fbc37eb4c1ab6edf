/**
 * Decides which services of this host's machines are reached through this host.
 *
 * The publisher records each such service in the machine's origin, which is not replicated. The relay serves
 * only recorded services, so a row that another member has written cannot open a port of this host.
 */
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { isSocketPlace, placeText, socketPathOf } from "#model/rows/service-via.ts";
import { storeError } from "#replica/store/errors.ts";
import type { MachineDocument, ServiceDocument } from "#replica/store/write/objects.ts";
import { parseTarget } from "#routing/table/service-place.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";
import type { Origin } from "#replica/store/write/origins.ts";

export type ServiceRecords = Pick<Origin, "local" | "hostsByIp">;

export class LocalServices {
  readonly #config: PatinaConfig;
  readonly #targets: LocalTargets;

  constructor(config: PatinaConfig, targets: LocalTargets) {
    this.#config = config;
    this.#targets = targets;
  }

  /** Throws `STORE_OBJECT` if a machine has a Unix socket that this host does not allow. */
  assertAllowed({ services }: MachineDocument): void {
    for (const { name, address } of services) {
      const path = socketPathOf(address);
      const problem = path && this.#targets.socketProblemOf(path);
      if (problem) throw storeError("STORE_OBJECT", `service ${name}: ${problem}`);
    }
  }

  /**
   * Sets the `via` of a machine's services, and returns their new records. A recorded service
   * stays local while its bridge is absent. Any other service is left unchanged unless `isTrusted` accepts it.
   */
  mark(
    machine: MachineDocument,
    before: ServiceRecords,
    isTrusted: (service: ServiceDocument) => boolean,
  ): { services: ServiceDocument[]; records: ServiceRecords } {
    const { relay, replica, uplink } = this.#config;
    const targets = this.#targets;
    const mayRelay = relay.mode !== "off" && !isFromKubernetes({ id: machine.appId });
    const endpoint = uplink?.outbound_only === true ? "" : `@${placeText(targets.endpoint)}`;
    const local: string[] = [];
    let hostsByIp: Record<string, readonly string[]> | undefined;
    const services = machine.services.map((service) => {
      const record = recordOf(machine, service);
      const isRecorded = before.local?.includes(record) === true;
      const place = parseTarget(service.address);
      if (place === null) return service;
      const isLocal = mayRelay && (isRecorded || targets.isLocal(place));
      if (mayRelay && !isLocal)
        (hostsByIp ??= {})[place.host] = before.hostsByIp?.[place.host] ?? [];
      if (!isRecorded && !isTrusted(service)) return service;
      const { via: _previous, ...direct } = service;
      const isSocket = isSocketPlace(place);
      if (!isSocket && !isLocal) return direct;
      // A service that becomes direct stays recorded, for the edges that have not seen the change yet.
      local.push(record);
      if (relay.mode === "on" && !targets.isDirect(place))
        return { ...direct, via: replica.node + endpoint };
      return isSocket ? { ...direct, via: replica.node } : direct;
    });
    return {
      services,
      records: { ...(local.length > 0 && { local }), ...(hostsByIp && { hostsByIp }) },
    };
  }
}

/** Returns a service's entry in `Origin.local`. */
export function recordOf(
  { appId }: Pick<MachineDocument, "appId">,
  { name, address }: Pick<ServiceDocument, "name" | "address">,
): string {
  return JSON.stringify([appId, name, address]);
}
