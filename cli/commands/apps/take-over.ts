/** `patina apps take-over` and `patina hostnames take-over`: make this host the owner of objects. */
import { usageError } from "../../errors.ts";
import { remark } from "../../terminal/output.ts";
import {
  actOnObjects,
  listObjects,
  nodeQuery,
  type ObjectOptions,
} from "../client/objects-client.ts";
import { apiTargetWithNode } from "../client/targets.ts";

export async function takeOver(
  kind: "apps" | "hostnames",
  named: readonly string[],
  options: ObjectOptions & { readonly from?: string; readonly node?: string },
): Promise<void> {
  const { from } = options;
  if ((from === undefined) === (named.length === 0)) {
    throw usageError(`name the ${kind} to take over, or use --from NODE, but not both`);
  }
  const api = apiTargetWithNode(options);
  let ids = named;
  if (from !== undefined) {
    const owned = await listObjects<{ id: string }>(api, kind, { node: from });
    ids = owned.map(({ id }) => id);
    if (ids.length === 0) remark(`node ${from} owns no ${kind}`);
  }
  const texts = ["taken over", "this host already owns it"] as const;
  await actOnObjects({ kind, name: `take-over${nodeQuery(api)}`, texts }, ids, options);
}
