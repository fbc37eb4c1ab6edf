/**
 * Decides whether a hostname from a label or tag stays although no running container or registered
 * service declares it. Without its hostname, an app responds with 404 instead of its own 503 page, and
 * its `maintenance` and `pause` settings have no effect.
 */
import { flag } from "#model/settings/setting-values.ts";
import type { HostnameDocument, MachineDocument } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import { sampleMachines } from "./app-holds.ts";
import type { SourceState } from "./source-policy.ts";

/** There is one instance per pass of the reconciler. */
export class HostnameRetention {
  readonly #publisher: Publisher;
  readonly #state: SourceState;
  /** The reserved hostnames, each followed by its app. */
  readonly #reserved = new Set<string>();
  /** The services that the source's machines have, as `app/name`. */
  readonly #services = new Set<string>();

  constructor(publisher: Publisher, state: SourceState) {
    this.#publisher = publisher;
    this.#state = state;
    for (const { kind, document, isReserved } of [...state.declarations.values()].flat()) {
      const { id, appId, services } = document as MachineDocument;
      if (isReserved === true) this.#reserved.add(`${id} ${appId}`);
      if (kind === "machines")
        for (const { name } of services) this.#services.add(`${appId}/${name}`);
    }
  }

  /**
   * Returns `reserved` if the hostname stays until the source changes, `needed` if it stays for a
   * reason that must be checked again later, and null if it can be removed.
   */
  async reasonToKeep(hostname: string): Promise<"reserved" | "needed" | null> {
    const stored: HostnameDocument | null = await this.#publisher.backend.get(
      "hostnames",
      hostname,
    );
    if (stored === null) return null;
    const { appId, service } = stored;
    // If the service runs without this hostname, a deploy has dropped the hostname on purpose.
    if (!this.#services.has(service ?? "")) {
      if (this.#reserved.has(`${hostname} ${appId}`)) return "reserved";
      if (await this.#isOutOfService(appId)) return "needed";
    }
    return (await this.#mayBeNeeded(appId)) ? "needed" : null;
  }

  async #isOutOfService(appId: string): Promise<boolean> {
    const app = await this.#publisher.backend.get("apps", appId);
    const { stored } = APP_SETTINGS.decodeColumn(app?.settings ?? "");
    return ["maintenance", "pause"].some((name) => flag.read(stored?.[name]) === true);
  }

  /**
   * Other hosts that run the app do not publish a hostname that already exists, and rely on this one. A unit
   * that cannot be read may declare it too.
   */
  async #mayBeNeeded(appId: string): Promise<boolean> {
    const { backend, nodeId: own } = this.#publisher;
    const machines = await sampleMachines(backend, { appId });
    return machines.some(({ id, nodeId }) => nodeId !== own || this.#isUnread(id));
  }

  #isUnread(machineId: string): boolean {
    const { isUnread } = this.#state;
    const unit = this.#publisher.origins.get(objectKey("machines", machineId))?.claim?.unit;
    return unit !== undefined && isUnread(unit);
  }
}
