/**
 * The names below one app, for one revision of that app. They exist regardless of health, so that a
 * name without a healthy machine gets NODATA instead of NXDOMAIN, which resolvers also apply to all
 * names below it (RFC 8020).
 */
import { restrictedHostOf } from "#model/rows/grants.ts";
import type { ListedMachine, ListedService } from "#routing/directory/listed-machine.ts";
import { encodedLabelOf, labelOf } from "./labels.ts";

/** A service and the machine that it runs on. */
export type Endpoint = readonly [machine: ListedMachine, service: ListedService];

/** The label of the name that leads to an app's nearest machine. */
export const NEAREST = "nearest";

/** Each index is built when a query first needs it. All lists are sorted nearest first. */
export class AppNames {
  readonly revision: number;
  readonly machines: readonly ListedMachine[];
  #byRegion: Map<string, ListedMachine[]> | null = null;
  #byLabel: Map<string, ListedMachine> | null = null;
  #byTransport: Map<string, Map<string, Endpoint[]>> | null = null;

  constructor(revision: number, machines: readonly ListedMachine[]) {
    this.revision = revision;
    this.machines = machines;
  }

  inRegion(label: string): readonly ListedMachine[] | undefined {
    this.#byRegion ??= Map.groupBy(this.machines, ({ region }) => labelOf(region.toLowerCase()));
    return label === NO_REGION ? undefined : this.#byRegion.get(label);
  }

  machine(label: string): ListedMachine | undefined {
    this.#byLabel ??= new Map([
      ...this.#aliases(),
      ...this.machines.map((one) => [this.labelOf(one), one] as const),
    ]);
    return this.#byLabel.get(label);
  }

  /** Returns a machine's label, which is encoded if a region or `nearest` has the plain one. */
  labelOf({ id }: Pick<ListedMachine, "id">): string {
    const label = labelOf(id);
    const isTaken = label === NEAREST || this.inRegion(label) !== undefined;
    return isTaken ? encodedLabelOf(id) : label;
  }

  /** Returns the services under `_tcp` or `_udp`, by labels such as `_web`. */
  services(transport: string): ReadonlyMap<string, readonly Endpoint[]> | undefined {
    if (this.#byTransport === null) {
      const all = this.machines.flatMap((one) => one.services.map((it): Endpoint => [one, it]));
      this.#byTransport = new Map();
      for (const [label, endpoints] of Map.groupBy(all, transportLabelOf)) {
        this.#byTransport.set(label, Map.groupBy(endpoints, serviceLabelOf));
      }
    }
    return this.#byTransport.get(transport);
  }

  /** Names each restricted host's machine by its ID on that host, unless two of the app's have that ID. */
  #aliases(): (readonly [string, ListedMachine])[] {
    const restricted = this.machines.filter(({ id }) => restrictedHostOf(id) !== null);
    const byLabel = Map.groupBy(restricted, ({ id }) =>
      this.labelOf({ id: id.slice(id.indexOf("~") + 1) }),
    );
    return [...byLabel].flatMap(([label, [first, second]]) =>
      first && !second ? [[label, first] as const] : [],
    );
  }
}

function transportLabelOf([, { protocol }]: Endpoint): string {
  return protocol === "udp" ? "_udp" : "_tcp";
}

function serviceLabelOf([, { name }]: Endpoint): string {
  return `_${labelOf(name)}`;
}

const NO_REGION = labelOf("");
