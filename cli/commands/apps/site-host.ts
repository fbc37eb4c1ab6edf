/** Finds the host whose backends `patina apply` compares with those of the sites. */
import { PatinaError } from "#base/errors.ts";
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import { isSiteMachine } from "#proxy/control/sources/sites/site-machines.ts";
import { usageError } from "../../errors.ts";
import { type ApiOptions, callApi, requireSuccess } from "../client/api-client.ts";
import { listObjects } from "../client/objects-client.ts";
import { hasClusterToken } from "../client/targets.ts";

/**
 * With a cluster token, this is the host of `--node`, or else the one that already has the sites' backends. It is
 * never the member that serves the API. The API still rejects a new backend at a local address without `--node`.
 */
export async function hostOfSites(
  api: ApiOptions,
  objects: readonly FileObject[],
): Promise<string> {
  if (!hasClusterToken(api)) return await nodeOf(api);
  if (api.node !== undefined) return api.node;
  const apps = objects.flatMap(({ site, declaration: { kind, document } }) =>
    site !== undefined && kind === "apps" ? document.id : [],
  );
  const hosts = new Set<string>();
  for (const app of apps) {
    const machines = await listObjects<{ id: string; node: string }>(api, "machines", { app });
    for (const { id, node } of machines)
      if (isSiteMachine({ kind: "machines", id })) hosts.add(node);
  }
  const [host = NO_HOST, ...others] = hosts;
  if (others.length === 0) return host;
  throw usageError(`the sites have backends on ${[...hosts].join(", ")}; select one with --node`);
}

/** Returns the name of the host that serves the API. */
async function nodeOf(api: ApiOptions): Promise<string> {
  const status = await requireSuccess(await callApi(api, { method: "GET", path: "/v1/status" }));
  const { actor } = JSON.parse(status) as { actor: string };
  const nodes = await listObjects<{ id: string; actor: string }>(api, "nodes", {});
  const own = nodes.find((node) => node.actor === actor);
  if (own !== undefined) return own.id;
  throw new PatinaError(
    "API_REFUSED",
    "this host has not published its name, which the machines of a site need; see patina status",
  );
}

/** Stands for the host in the IDs of new backends, until the API has chosen one. */
const NO_HOST = "cluster";
