/**
 * The Consul source. It polls the local agent, and declares a machine for each tagged service.
 * `missing-rows.ts` decides when a service that the agent no longer lists is really gone.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { z } from "zod";
import { errorText } from "#base/errors.ts";
import { failure, type Result } from "#base/machine.ts";
import type { SourceUpdate } from "../source-update.ts";
import {
  declareWorkload,
  patinaLabels,
  unknownLabels,
  type Declared,
  type HostIdentity,
  type Workload,
} from "../labels.ts";
import { UnitSet } from "../unit-set.ts";
import { agentChecks, agentServices, type ConsulReader } from "./consul-agent.ts";
import { MissingRowPolicy } from "./missing-rows.ts";

export interface ConsulSourceOptions {
  readonly read: ConsulReader;
  /** The tag that selects a service. */
  readonly tag: string;
  readonly host: HostIdentity;
  /** The IDs of the services that an earlier process published. */
  readonly published: readonly string[];
}

type Service = z.infer<typeof agentServices>[string];

export class ConsulSource {
  readonly #options: ConsulSourceOptions;
  readonly #units: UnitSet;
  readonly #missing = new MissingRowPolicy();

  constructor(options: ConsulSourceOptions) {
    this.#options = options;
    this.#units = new UnitSet(options.published);
  }

  async run(report: (update: SourceUpdate) => void, pollMs: number): Promise<never> {
    for (;;) {
      const update = await this.poll();
      if (update !== null) report(update);
      await sleep(pollMs);
    }
  }

  /** Reads the agent once. Returns null if nothing has changed. Never rejects. */
  async poll(): Promise<SourceUpdate | null> {
    try {
      return this.#units.takeUpdate(await this.#read());
    } catch (error) {
      const problem = `cannot read Consul: ${errorText(error)}`;
      return this.#units.takeUpdate(`${problem}; the published services stay as they are`);
    }
  }

  /** Updates the units, and returns the reason if missing services are kept. */
  async #read(): Promise<string | null> {
    const { read, tag } = this.#options;
    // A service without checks counts as healthy. The services are read before and after the
    // checks, so that one that is registered or deregistered in between is not mistaken for that.
    const readServices = () => read("/v1/agent/services", (json) => agentServices.parse(json));
    const before = await readServices();
    const checks = await read("/v1/agent/checks", (json) => agentChecks.parse(json));
    const after = await readServices();
    const statuses = Map.groupBy(Object.values(checks.value), ({ ServiceID }) => ServiceID);
    for (const [key, service] of Object.entries(after.value)) {
      if (!Object.hasOwn(before.value, key)) continue;
      // A Connect sidecar inherits the tags of its service, but does not accept plain requests.
      if (service.Tags?.includes(tag) !== true || service.Kind) {
        this.#units.delete(service.ID);
        continue;
      }
      // Checks without a service, such as node maintenance, apply to all services.
      const own = [...(statuses.get(service.ID) ?? []), ...(statuses.get("") ?? [])];
      const status = WORST_FIRST.find((one) => own.some(({ Status }) => Status === one));
      const declared = this.#declare(service, status ?? "passing");
      this.#units.set(service.ID, `Consul service ${service.ID}`, declared);
    }
    const seen = new Set(Object.values(after.value).map(({ ID }) => ID));
    const { kept, reason } = this.#missing.evaluate(this.#units.names, seen, after);
    for (const id of this.#units.names) if (!seen.has(id) && !kept.has(id)) this.#units.delete(id);
    return reason === null ? null : `services that Consul does not list stay published: ${reason}`;
  }

  #declare(service: Service, status: Workload["status"]): Result<Declared, readonly string[]> {
    const { host, tag } = this.#options;
    const tags = (service.Tags ?? []).filter((one) => one !== tag);
    const labels = patinaLabels(
      tags.map((one) => {
        const [name = "", ...value] = one.split("=");
        return [name.trim(), value.join("=")];
      }),
    );
    const unknown = unknownLabels(labels);
    if (unknown.length > 0) return failure(unknown);
    if (!labels.has("app")) labels.set("app", service.Service);
    const address = { host: service.Address || host.address, port: service.Port };
    return declareWorkload(
      { source: "consul", name: service.ID, labels, status, ...address },
      host,
    );
  }
}

const WORST_FIRST = ["critical", "warning"] as const;
