/**
 * The Consul source. It polls the local agent, and declares a machine for each tagged service.
 * `deletion-policy.ts` decides when a service that the agent no longer lists is really gone.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import type { z } from "zod";
import { errorText } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { SourceUpdate } from "../source-update.ts";
import {
  declareWorkload,
  machineIdOf,
  patinaLabels,
  unknownLabels,
  type Declared,
  type HostIdentity,
  type Workload,
} from "../labels.ts";
import { UnitSet } from "../unit-set.ts";
import {
  agentChecks,
  agentServices,
  ConsulDeniedError,
  ConsulResponseError,
  serviceHealth,
  TOKEN_HINT,
  type Check,
  type ConsulReader,
} from "./consul-agent.ts";
import { MissingRowPolicy, type ResponseFlags } from "./deletion-policy.ts";

interface ConsulSourceOptions {
  readonly read: ConsulReader;
  /** The tag that selects a service. */
  readonly tag: string;
  readonly host: HostIdentity;
  /** The IDs of the services that an earlier process published. */
  readonly published: readonly string[];
}

type Services = z.infer<typeof agentServices>;
type Service = Services[string];
type Checks = z.infer<typeof agentChecks>;

/** The services and checks of one poll. */
interface Listed {
  /** The last response for the services. */
  readonly services: Services;
  readonly checks: Checks;
  /** True if the services were the same before and after the checks were read. */
  readonly isStable: boolean;
  /** The services that both responses have, by whether they are published. */
  readonly tagged: readonly Service[];
  readonly untagged: readonly Service[];
  readonly hasTagged: boolean;
  readonly seen: ReadonlySet<string>;
  /** The checks by the ID of their service. */
  readonly statuses: ReadonlyMap<string, readonly Check[]>;
}

export class ConsulSource {
  readonly #options: ConsulSourceOptions;
  readonly #units: UnitSet;
  readonly #missing = new MissingRowPolicy();
  /**
   * The last known checks of the node, such as node maintenance, which apply to all services.
   * `isListed` is true if they come from the list of all checks.
   */
  #node: { readonly checks: readonly Check[]; readonly isListed: boolean } = {
    checks: [],
    isListed: true,
  };
  #listed: Listed | null = null;
  /** The inputs of the last call of `#updateUnits`. */
  #applied: { readonly listed: Listed; readonly nodeStatus: string } | null = null;
  /** The inputs from which each unit was last declared. */
  #declared = new Map<string, { readonly service: Service; readonly status: string }>();
  /** The result of the last probe of the token's permissions, and the number of polls until the next. */
  #access = { isDenied: false, pollsLeft: 0 };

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

  /** Updates the units, and returns a problem if the agent's responses are incomplete. */
  async #read(): Promise<string | null> {
    const { read, tag } = this.#options;
    // A service without checks counts as healthy. The services are read before and after the
    // checks, so that one that is registered or deregistered in between is not mistaken for that.
    const readServices = () => read("/v1/agent/services", parseServices);
    const before = await readServices();
    const checks = await read("/v1/agent/checks", parseChecks);
    // If neither response has changed, the previous poll has already read the services after these checks.
    const last = this.#listed;
    const isUnchanged =
      last?.isStable === true && before.value === last.services && checks.value === last.checks;
    const after = isUnchanged ? before : await readServices();
    const listed = isUnchanged ? last : this.#list(before.value, checks.value, after.value);
    this.#listed = listed;
    const { tagged, statuses, seen } = listed;
    const problems: string[] = [];
    const ofNode = statuses.get("");
    const mayBeHidden = checks.isFiltered || checks.isAnonymous;
    if (ofNode !== undefined) this.#node = { checks: ofNode, isListed: true };
    else if (this.#node.isListed && !mayBeHidden) this.#node = { checks: [], isListed: true };
    try {
      const [service] = tagged;
      if (ofNode === undefined && service !== undefined)
        this.#node = { checks: await this.#readNodeChecks(service), isListed: false };
    } catch (error) {
      // Without a sign of filtering, the list of all checks is trusted to be complete.
      if (mayBeHidden)
        problems.push(`${HIDDEN_CHECKS}; grant the token node:read (${errorText(error)})`);
    }
    this.#updateUnits(listed);
    const { kept, reason } = this.#missing.evaluate(this.#units.names, seen, after);
    for (const id of this.#units.names) if (!seen.has(id) && !kept.has(id)) this.#units.delete(id);
    if (reason !== null)
      problems.push(`services that Consul does not list stay published: ${reason}`);
    if (listed.hasTagged) this.#access.pollsLeft = 0;
    else if (await this.#mayHideServices(after))
      problems.push(
        `Consul lists no service with the tag ${tag}, and its ACLs may hide some; ${TOKEN_HINT}`,
      );
    return problems.join("; ") || null;
  }

  #list(before: Services, checks: Checks, services: Services): Listed {
    const { tag } = this.#options;
    const all = Object.values(services);
    const stable = Object.entries(services).flatMap(([key, service]) =>
      Object.hasOwn(before, key) ? service : [],
    );
    // A Connect sidecar inherits the tags of its service, but does not accept plain requests.
    const isTagged = ({ Tags, Kind }: Service): boolean => Tags?.includes(tag) === true && !Kind;
    return {
      services,
      checks,
      isStable: before === services,
      tagged: stable.filter(isTagged),
      untagged: stable.filter((service) => !isTagged(service)),
      hasTagged: all.some(isTagged),
      seen: new Set(all.map(({ ID }) => ID)),
      statuses: Map.groupBy(Object.values(checks), ({ ServiceID }) => ServiceID),
    };
  }

  /** Validates only the services that have changed. */
  #updateUnits(listed: Listed): void {
    const nodeStatus = worstStatusOf(this.#node.checks);
    if (listed === this.#applied?.listed && nodeStatus === this.#applied.nodeStatus) return;
    this.#applied = { listed, nodeStatus };
    const before = this.#declared;
    this.#declared = new Map();
    for (const { ID } of listed.untagged) this.#units.delete(ID);
    for (const service of listed.tagged) {
      const { ID } = service;
      const status = worstStatusOf([...(listed.statuses.get(ID) ?? []), ...this.#node.checks]);
      const last = before.get(ID);
      this.#declared.set(ID, { service, status });
      if (last?.status === status && isDeepStrictEqual(last.service, service)) continue;
      this.#units.set(ID, `Consul service ${ID}`, this.#declare(service, status));
    }
  }

  /**
   * Returns whether the list of services may be incomplete. Older agents send no header about that, but
   * they reject a request for a service that the token may not read, even if it does not exist.
   */
  async #mayHideServices({ isFiltered, isAnonymous }: ResponseFlags): Promise<boolean> {
    if (isFiltered || isAnonymous) return true;
    if (this.#access.pollsLeft-- > 0) return this.#access.isDenied;
    const { read, tag } = this.#options;
    const path = `/v1/agent/health/service/name/${encodeURIComponent(tag)}`;
    let isDenied = false;
    try {
      await read(path, () => null);
    } catch (error) {
      // A token that may read the service normally gets 404.
      if (!(error instanceof ConsulResponseError)) throw error;
      isDenied = error instanceof ConsulDeniedError;
    }
    this.#access = { isDenied, pollsLeft: PROBE_POLLS };
    return isDenied;
  }

  /**
   * Reads the node's checks from the health of one service, which needs only `service:read`. The list
   * of all checks omits them if the token lacks `node:read`, and not every agent reports that.
   */
  async #readNodeChecks(service: Service): Promise<readonly Check[]> {
    const path = `/v1/agent/health/service/id/${encodeURIComponent(service.ID)}`;
    const parse = (json: unknown) => serviceHealth.parse(json);
    const { value } = await this.#options.read(path, parse, HEALTH_STATUSES);
    return (value.Checks ?? []).filter(({ ServiceID }) => ServiceID === "");
  }

  #declare(service: Service, status: Workload["status"]): Result<Declared, readonly string[]> {
    const { host, tag } = this.#options;
    const tags = (service.Tags ?? []).filter((one) => one !== tag);
    const entries = tags.map((one) => {
      const [name = "", ...value] = one.split("=");
      return [name.trim(), value.join("=")] as const;
    });
    const labels = patinaLabels(entries);
    const repeated = [...patinaLabels(entries.toReversed())]
      .filter(([name, first]) => labels.get(name) !== first)
      .map(([name]) => {
        const fix =
          name === "hostnames" ? "separate the names with commas in one tag" : "remove the others";
        return `patina.${name} is in several tags, and only the last one is used; ${fix}`;
      });
    const unknown = unknownLabels(labels);
    if (unknown.length > 0) return failure(unknown);
    if (!labels.get("app")) labels.set("app", service.Service);
    const address = { host: service.Address || host.address, port: service.Port };
    const machineId = machineIdOf(host.node, "consul", service.ID);
    const declared = declareWorkload(
      { source: "consul", machineId, labels, state: "started", status, address },
      host,
    );
    if (!declared.ok) return declared;
    return success({ ...declared.value, warnings: [...declared.value.warnings, ...repeated] });
  }
}

function parseServices(json: unknown): Services {
  return agentServices.parse(json);
}

function parseChecks(json: unknown): Checks {
  return agentChecks.parse(json);
}

function worstStatusOf(checks: readonly Check[]): Workload["status"] {
  return WORST_FIRST.find((one) => checks.some(({ Status }) => Status === one)) ?? "passing";
}

/** The agent logs each denied request, so its permissions are not probed in every poll. */
const PROBE_POLLS = 30;
const WORST_FIRST = ["critical", "warning"] as const;
/** The agent reports a passing, warning or critical service with these HTTP statuses. */
const HEALTH_STATUSES = [200, 429, 503];
const HIDDEN_CHECKS =
  "Consul's ACLs hide some checks, so node maintenance and failing node checks may not stop traffic";
