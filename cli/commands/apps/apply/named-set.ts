/**
 * Maintains the cluster's record of the objects that a set of files has applied.
 *
 * An object is recorded before it is written, with the digests of both its versions. Wherever a run is killed, the
 * next one can therefore tell this set's objects from those that another writer has replaced.
 */
import type { SetObject } from "#model/rows/set-records.ts";
import { IDS_MAX, type SetMember } from "#proxy/control/sources/apply/requests.ts";
import { contentDigestOf } from "#proxy/control/sources/apply/content-digest.ts";
import { objectKey } from "#proxy/control/apps/objects/object-key.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { callJson } from "../../client/objects-client.ts";
import { slicesOf } from "./batches.ts";

interface Versions extends SetObject {
  readonly wanted: object;
  readonly stored: object | null;
}

export class NamedSet {
  /** The path of the set's routes. */
  readonly path: string;
  readonly undeclared: readonly SetObject[];
  /** The records that the run changes. The first digest is that of the declared version. */
  readonly #changed: readonly SetMember[];

  private constructor(path: string, recorded: readonly SetMember[], objects: readonly Versions[]) {
    this.path = path;
    const byKey = new Map(recorded.map((one) => [objectKey(one.kind, one.id), one]));
    this.#changed = objects.flatMap(({ kind, id, wanted, stored }) => {
      const before = byKey.get(objectKey(kind, id))?.digests ?? [];
      byKey.delete(objectKey(kind, id));
      const digest = contentDigestOf(wanted);
      if (before.length === 1 && before[0] === digest) return [];
      const own = before.filter((one) => one !== digest && one === contentDigestOf(stored));
      return { kind, id, digests: [digest, ...own] };
    });
    this.undeclared = [...byKey.values()].map(({ kind, id }) => ({ kind, id }));
  }

  static async read(
    api: ApiOptions,
    name: string,
    objects: readonly Versions[],
  ): Promise<NamedSet> {
    const path = `/v1/sets/${encodeURIComponent(name)}`;
    const recorded: SetMember[] = [];
    for (let after: string | null = ""; after !== null;) {
      const page: { objects: SetMember[]; next: string | null } = await callJson(api, {
        method: "GET",
        path: `${path}?after=${encodeURIComponent(after)}`,
      });
      recorded.push(...page.objects);
      after = page.next;
    }
    return new NamedSet(path, recorded, objects);
  }

  /** Returns the bodies of the patches that must precede the writes of the objects. */
  patchesBefore(): { objects: SetMember[] }[] {
    return slicesOf(this.#changed, IDS_MAX).map((objects) => ({ objects }));
  }

  /** Returns the bodies of the patches that drop the replaced versions, after all objects have been written. */
  patchesAfter(): { objects: SetMember[] }[] {
    const settled = this.#changed.flatMap(({ digests, ...object }) =>
      digests.length > 1 ? { ...object, digests: digests.slice(0, 1) } : [],
    );
    return slicesOf(settled, IDS_MAX).map((objects) => ({ objects }));
  }
}
