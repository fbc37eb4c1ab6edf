/** Finds suspended apps and drained hosts, whose state is not in their own rows. */
import { hostDrainRowId } from "#model/rows/cordon.ts";
import { suspensionRowId } from "#model/rows/suspensions.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";

/** The field that an object's document has while the object is closed. */
export const CLOSED_FIELDS = { apps: "suspended", nodes: "drained" } as const;

/** Returns those of the apps that are suspended, or of the nodes that are drained, with one index lookup each. */
export async function listClosed(
  store: Pick<StoreClient, "select">,
  kind: keyof typeof CLOSED_FIELDS,
  ids: readonly string[],
): Promise<Set<string>> {
  if (ids.length === 0) return new Set();
  const ranges = ids.map((id) => {
    const first = kind === "apps" ? suspensionRowId(id, "") : hostDrainRowId(id);
    // `0` is the character after the slash.
    return [id, first, kind === "apps" ? `${first.slice(0, -1)}0` : first];
  });
  const rows = await store.select(WITH_ROW_IN_RANGE, [JSON.stringify(ranges)]);
  return new Set(rows.map(([id]) => String(id)));
}

const WITH_ROW_IN_RANGE = `SELECT r.value ->> 0 FROM json_each(?) r WHERE EXISTS (
  SELECT 1 FROM patina_apps a WHERE a.id BETWEEN r.value ->> 1 AND r.value ->> 2)`;
