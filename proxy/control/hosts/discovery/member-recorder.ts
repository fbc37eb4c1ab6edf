/**
 * Copies the other members from `nodes` to the file that `known-members.ts` reads. A member has a row from its
 * first complete sync until it expires, which is the time in which it can have the cluster's data.
 */
import { errorText } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";
import { ipPort } from "#replica/config-fields.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { STANDALONE_ADDRESS } from "#replica/types.ts";
import type { ControlContext } from "../../service.ts";
import { replaceIfChanged } from "../enrollment/host/renewed-files.ts";
import { KNOWN_MEMBERS_MAX, knownMembersFileOf } from "./known-members.ts";

type Context = Pick<ControlContext, "config" | "replica" | "synced" | "resources" | "log">;

/** Records the members until the service stops. */
export async function recordMembers(context: Context): Promise<void> {
  const { config, replica, synced, resources, log } = context;
  const file = knownMembersFileOf(config);
  if (file === null) return;
  let retry: NodeJS.Timeout | undefined;
  const update = serialTask(async () => {
    clearTimeout(retry);
    try {
      if (!resources.disposed) await save(context, file);
    } catch (error) {
      if (resources.disposed) return;
      const effect = "this host may act as a new cluster if it loses its database";
      log.warn?.("members-not-saved", `cannot write ${file}, so ${effect}: ${errorText(error)}`);
      retry = setTimeout(() => void update(), RETRY_MS).unref();
    }
  });
  const watch = await watchKeys(replica, "nodes", { onKeys: () => void update() });
  void synced.then(update);
  resources.defer(() => {
    clearTimeout(retry);
    watch?.close();
  });
}

async function save({ config, replica }: Context, file: string): Promise<void> {
  // An incomplete database would erase the members for which it is waiting.
  if (replica.completeness.state === "incomplete") return;
  const rows = await replica.store.select(MEMBERS, [config.replica.node, STANDALONE_ADDRESS]);
  const members = rows
    .filter(([, address]) => ipPort.safeParse(address).success)
    .map(([name, address]) => ({ name: String(name), address }));
  // An empty list shows that this host has run, so that hosts that join later can have data.
  await replaceIfChanged(file, JSON.stringify(members));
}

const RETRY_MS = 60_000;
const MEMBERS = `SELECT id, address FROM patina_nodes WHERE kind IN ('edge', 'worker') AND id <> ?
  AND address <> ? ORDER BY kind, id LIMIT ${KNOWN_MEMBERS_MAX}`;
