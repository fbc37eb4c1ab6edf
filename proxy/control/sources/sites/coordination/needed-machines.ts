/**
 * Finds the machines that this host no longer declares, but that a site's published definition still needs.
 * That definition can outlive its file, and the other hosts' copies may lack its paths or its auth server.
 */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { AppDocument, MachineDocument, StoredObject } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { type ServiceUse, useOf } from "../../../apps/objects/documents/service-use.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import { sampleMachines } from "../../app-holds.ts";
import { forEachObject } from "../../passes/each-object.ts";
import type { Wanted } from "../../source-update.ts";
import { isSiteMachine } from "../site-machines.ts";
import { siteIdOf, usesAuthServer } from "./service-use.ts";
import { isDeclaring } from "./site-role.ts";
import { readSiteStates, settingsDigestOf } from "./site-states.ts";
import type { SiteWaits } from "./site-waits.ts";

export interface RetainedMachine {
  readonly origin: Origin;
  /** The ID of the site's app. */
  readonly siteId: string;
  /** The machine's app, which differs from `siteId` for an auth server. */
  readonly appId: string;
}

/** With `draining`, the site does not need the machine, but an edge may not have received that change yet. */
interface Need {
  readonly kind: "needed" | "draining";
  readonly siteId: string;
  /** The hosts whose writes have made the machine unnecessary. */
  readonly hosts?: readonly string[];
}

export class NeededMachines {
  readonly #publisher: Publisher;
  readonly #store: Pick<StoreClient, "select">;

  constructor(publisher: Publisher, store: Pick<StoreClient, "select">) {
    this.#publisher = publisher;
    this.#store = store;
  }

  /** Call it in every pass. Rejects if the store cannot be read. */
  async review(
    wanted: ReadonlyMap<string, Wanted>,
    obsolete: readonly Origin[],
    waits: SiteWaits,
  ): Promise<RetainedMachine[]> {
    const candidates = obsolete.filter(isSiteMachine);
    const declared = new Set(candidates.length > 0 ? wanted.values().flatMap(serviceKeysOf) : []);
    const retained: RetainedMachine[] = [];
    await forEachObject(candidates, async (origin) => {
      const machine = await this.#publisher.backend.get("machines", origin.id);
      if (machine === null || serviceKeysOf({ document: machine }).some((key) => declared.has(key)))
        return;
      const need = await this.#needOf(machine, wanted);
      if (need === null) return;
      if (
        need.kind === "needed" ||
        !(await waits.hasReachedEdges(need.siteId, origin.id, need.hosts))
      )
        retained.push({ origin, siteId: need.siteId, appId: machine.appId });
    });
    return retained;
  }

  /** Returns null if the machine can be removed immediately. */
  async #needOf(
    machine: StoredObject<"machines">,
    wanted: ReadonlyMap<string, Wanted>,
  ): Promise<Need | null> {
    const { backend, nodeId } = this.#publisher;
    const app = await backend.get("apps", machine.appId);
    const site = app && (await backend.get("apps", siteIdOf(app)));
    if (site === null) return null;
    const siteId = site.id;
    const service = machine.services[0]?.name ?? "";
    const useBy = (one: AppDocument): ServiceUse => {
      if (siteId === machine.appId) return useOf(one, service);
      return usesAuthServer(one) ? "named" : "unused";
    };
    const own = wanted.get(objectKey("apps", siteId))?.document as AppDocument | undefined;
    // The operator has removed a backend to which the new definition would still send requests.
    if (own !== undefined && useBy(own) !== "unused") return null;
    const records = (await readSiteStates(this.#store, [siteId])).get(siteId)?.records ?? [];
    const others = records.filter((one) => one.host !== nodeId && isDeclaring(one));
    if (own === undefined && others.length === 0) return null;
    const use = useBy(site);
    const published = records.find(({ host }) => host === site.nodeId)?.published;
    // A host with the published definition has all of its machines.
    const isComplete =
      use === "fallback"
        ? others.some(({ declared }) => declared === published)
        : others.some(({ settings }) => settings === settingsDigestOf(site));
    if (use !== "unused" && !isComplete) {
      const isSubstitute = ({ nodeId: owner, services }: StoredObject<"machines">): boolean =>
        others.some(({ host }) => host === owner) &&
        services.some(({ name }) =>
          use === "fallback" ? useOf(site, name) === use : name === service,
        );
      if (!(await sampleMachines(backend, { appId: machine.appId })).some(isSubstitute))
        return { kind: "needed", siteId };
    }
    return use === "fallback"
      ? null
      : { kind: "draining", siteId, hosts: [site.nodeId, ...others.map(({ host }) => host)] };
  }
}

function serviceKeysOf({ document }: Pick<Wanted, "document">): string[] {
  const { appId, services = [] } = document as Partial<MachineDocument>;
  return services.map(({ name }) => `${appId}/${name}`);
}
