/** Deletes or takes over the objects of a removed host, through the API. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { callApi, type ApiCall, type ApiOptions } from "../commands/client/api-client.ts";
import { listObjects, objectPath, requireSupported } from "../commands/client/objects-client.ts";
import { CountLine } from "../terminal/long-output.ts";

export type ObjectDisposal = "delete" | "take-over";

/**
 * Returns one line for each kind of object. Machines belong to the host that runs them, so they are
 * always deleted. Apps come after their routes, so that no route outlives its app's access rules.
 */
export async function disposeOfObjects(
  node: string,
  disposal: ObjectDisposal,
  api: ApiOptions,
): Promise<string[]> {
  const lines: string[] = [];
  using progress = new CountLine();
  const retryUntilMs = performance.now() + OWNER_DOWN_MS;
  for (const kind of ["hostnames", "machines", "apps", "nodes"] as const) {
    const isKept = disposal === "take-over" && (kind === "hostnames" || kind === "apps");
    const owned = await listObjects<{ id: string }>(api, kind, { node });
    for (const [done, { id }] of owned.entries()) {
      progress.update(`${kind}: ${done} of ${owned.length}`);
      const path = objectPath(kind, id);
      const call: ApiCall = isKept
        ? { method: "POST", path: `${path}/take-over` }
        : { method: "DELETE", path: `${path}?take_over=true` };
      await write(api, call, retryUntilMs);
    }
    if (kind !== "nodes")
      lines.push(`${kind}: ${owned.length} ${isKept ? "taken over" : "deleted"}`);
  }
  return lines;
}

/** Deletes a host's row in `nodes`, and with it the host's leases and identity. */
export function deleteNode(node: string, api: ApiOptions): Promise<void> {
  const path = `${objectPath("nodes", node)}?take_over=true`;
  return write(api, { method: "DELETE", path }, performance.now() + OWNER_DOWN_MS);
}

/**
 * Returns a warning for each other name under which a host has published its row in `nodes`. A removal names
 * the host as it joined, so it does not cover the machines of a host whose `replica.node` has changed.
 */
export async function describeOtherNames(
  { name, address }: { readonly name: string; readonly address: string },
  joinedNames: readonly string[],
  api: ApiOptions,
): Promise<string[]> {
  let nodes: { id: string; address?: string }[];
  try {
    nodes = await listObjects(api, "nodes");
  } catch (error) {
    return [
      `warning: cannot check whether ${name} has published machines under another name: ${errorText(error)}`,
    ];
  }
  return nodes
    .filter((node) => node.address === address && !joinedNames.includes(node.id))
    .map(
      ({ id }) =>
        `warning: the node ${id} has the address of ${name}. If the host was renamed, those machines can still` +
        ` receive traffic. List them with "patina machines list --node ${id}", and delete them with` +
        ' "patina machines rm ID --take-over".',
    );
}

/** Retries a conflict, because the owner rule protects the host's objects until it is declared down. */
async function write(api: ApiOptions, call: ApiCall, retryUntilMs: number): Promise<void> {
  for (;;) {
    const response = await callApi(api, call);
    const [{ status }, text] = [response, await response.text()];
    // Another client has deleted the object since it was listed.
    if (status === 404 && text !== "") return;
    if (status !== 409 || text.includes('"APP_OFFLINE"') || performance.now() >= retryUntilMs) {
      return void (await requireSupported({ status, text: () => Promise.resolve(text) }));
    }
    await sleep(500);
  }
}

/** Longer than failure detection takes with any `gossip.preset`. */
const OWNER_DOWN_MS = 60_000;
