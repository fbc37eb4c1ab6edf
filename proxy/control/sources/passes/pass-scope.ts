/**
 * The objects on which one pass of the reconciler works, identified by `objectKey`. A scope includes everything
 * that is linked to any of its objects, so a step may treat it as all that the source declares.
 *
 * An object is unsettled while it has a problem, waits for something or differs from its declaration. Every pass
 * includes all unsettled objects, and so each pass replaces the problems, waits and handovers of the previous
 * one. State that a step keeps for settled objects must be changed only for the objects in the scope.
 */
import type { Origin } from "#replica/store/write/origins.ts";
import { idInKey, objectKey } from "../../apps/objects/object-key.ts";
import type { Declaration } from "../source-update.ts";

interface ScopeParts {
  readonly keys: Set<string>;
  /** The declarations of those objects, by unit. */
  readonly declarations: ReadonlyMap<string, readonly Declaration[]>;
  /** Returns the origin of an object that the source has claimed. */
  readonly findClaimed: (key: string) => Origin | undefined;
}

export class PassScope {
  readonly keys: Set<string>;
  readonly declarations: ScopeParts["declarations"];
  /** The IDs of the apps among `keys`, whether or not they are declared. */
  readonly appIds: readonly string[];
  /** The objects that the next pass must include. */
  readonly unsettled = new Set<string>();
  /** The objects that need no work, although their claims differ from their declarations. */
  readonly satisfied = new Set<string>();
  /** The host that publishes each object which this host declares too. */
  readonly providers = new Map<string, string>();
  /** True if a pass is needed soon, even if no object is unsettled. */
  needsRetry = false;
  readonly #findClaimed: ScopeParts["findClaimed"];

  constructor({ keys, declarations, findClaimed }: ScopeParts) {
    this.keys = keys;
    this.declarations = declarations;
    this.#findClaimed = findClaimed;
    this.appIds = [...keys].flatMap((key) => idInKey("apps", key) ?? []);
  }

  hasApp(appId: string): boolean {
    return this.keys.has(objectKey("apps", appId));
  }

  /** Returns the current origins of the objects that the source has claimed. */
  claimed(): Origin[] {
    const origins: Origin[] = [];
    for (const key of this.keys) {
      const origin = this.#findClaimed(key);
      if (origin !== undefined) origins.push(origin);
    }
    return origins;
  }

  /** Makes the next pass include these apps. */
  revisit(appIds: Iterable<string>): void {
    for (const appId of appIds) this.unsettled.add(objectKey("apps", appId));
  }

  /** Records that another host publishes a declared object. It is settled until it or that host changes. */
  relyOn(host: string, key: string): void {
    this.satisfied.add(key);
    this.providers.set(key, host);
  }
}
