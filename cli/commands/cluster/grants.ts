/** `patina grants`: lists, replaces and revokes the grants of restricted hosts. */
import { PatinaError } from "#base/errors.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { Grant, GrantKey } from "#model/rows/grants.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import { getIfExists } from "../client/api-client.ts";
import { callJson, type ObjectOptions, type WriteResponse } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { printFirst } from "../../terminal/long-output.ts";

interface GrantOptions extends ObjectOptions {
  readonly host?: readonly string[];
  readonly pool?: readonly string[];
}

export async function list(options: ObjectOptions): Promise<void> {
  const grants = await readGrants(options);
  if (options.json === true) return printJson(grants);
  if (grants.length === 0) return remark("there are no grants");
  const rows = grants.map(({ kind, name, apps, networks }) =>
    [kind, name, apps.join(","), networksText(networks)].map((text) => visibleText(text)),
  );
  printFirst(rows, (shown) =>
    print(alignColumns([["KIND", "NAME", "APPS", "NETWORKS"], ...shown])),
  );
}

type SetOptions = GrantOptions & { readonly app: string[]; readonly network?: string[] };

export async function set(options: SetOptions): Promise<void> {
  await changeEach(options, (key) => setOne(key, options));
}

/** Adds apps to each grant, and keeps its other apps and its networks. */
export async function add(options: GrantOptions & { readonly app: string[] }): Promise<void> {
  await changeEach(options, async (key) => {
    const apps = await extendGrant(key, options.app, options);
    if (options.json !== true) print(`The ${key.kind} ${key.name} may serve ${apps.join(", ")}`);
    if (key.kind === "host") await checkHost(key.name, options);
    return { apps };
  });
}

/** Continues after a rejected change, so that a misspelled name does not keep other hosts' grants valid. */
async function changeEach(
  options: GrantOptions,
  change: (key: GrantKey) => Promise<object>,
): Promise<void> {
  const keys = keysOf(options);
  const results: object[] = [];
  const errors: string[] = [];
  for (const key of keys) {
    try {
      const response = await change(key);
      results.push(keys.length === 1 ? response : { ...key, ...response });
    } catch (error) {
      if (keys.length === 1 || !(error instanceof PatinaError) || error.code !== "API_REFUSED")
        throw error;
      errors.push(`${key.kind} ${key.name}: ${error.message}`);
    }
  }
  if (options.json === true) printJson(keys.length === 1 ? results[0] : results);
  if (errors.length > 0) throw new PatinaError("API_REFUSED", errors.join("\n"));
}

async function setOne({ kind, name }: GrantKey, options: SetOptions): Promise<object> {
  const [apps, networks] = [itemsOf(options.app), itemsOf(options.network ?? [])];
  const grants = await readGrants(options);
  const before = grants.find((one) => one.kind === kind && one.name === name);
  const revoked = before?.apps.filter((app) => !apps.includes(app)) ?? [];
  const response = await write({ kind, name }, options, { apps, networks }, [
    `The ${kind} ${name} may serve ${apps.join(", ")} at: ${networksText(networks)}`,
    ...(revoked.length > 0 ? [visibleText(`It may no longer serve ${revoked.join(", ")}.`)] : []),
  ]);
  if (kind === "host") await checkHost(name, options);
  if (networks.some((network) => network.endsWith("/0")))
    remark(
      "warning: a /0 network lets the host send its apps' requests to any server that the edges can reach",
    );
  const other = grants.find(
    (one) =>
      one !== before &&
      overlaps(one.networks, networks) &&
      one.apps.join() !== apps.toSorted().join(),
  );
  if (other === undefined) return response;
  const effect = "so their hosts can send requests to each other's machines";
  remark(
    visibleText(
      `warning: the ${other.kind} ${other.name} has other apps in the same network, ${effect}`,
    ),
  );
  return response;
}

/** A grant may precede its host, so an unknown name or a member's name is not an error. */
async function checkHost(name: string, options: GrantOptions): Promise<void> {
  const node = await getIfExists<{ kind: string }>(
    apiTarget(options),
    `/v1/nodes/${encodeURIComponent(name)}`,
  );
  if (node === null) return remark(`no restricted host named ${name} has connected yet`);
  if (node.kind !== "restricted")
    remark(
      `warning: ${name} is a member, which no grant restricts, until it joins again as a restricted host`,
    );
}

/** Two ranges overlap exactly if one contains the first address of the other. */
function overlaps(one: readonly string[], other: readonly string[]): boolean {
  const contains = (outer: readonly string[], inner: readonly string[]): boolean => {
    const ranges = NetworkSet.read(outer);
    return inner.some((network) => ranges?.has(network.replace(/\/.*/, "")) === true);
  };
  return contains(one, other) || contains(other, one);
}

export async function remove(options: GrantOptions): Promise<void> {
  await changeEach(options, (key) => removeOne(key, options));
}

function removeOne({ kind, name }: GrantKey, options: GrantOptions): Promise<object> {
  const rest =
    kind === "host"
      ? "If it is in a pool, the pool's grant still applies."
      : "Grants of single hosts still apply.";
  return write({ kind, name }, options, null, [
    `Revoked the grant of the ${kind} ${name}. ${rest}`,
  ]);
}

/** Adds apps to a grant without printing anything. Returns all of its apps. */
export async function extendGrant(
  key: GrantKey,
  added: readonly string[],
  options: ObjectOptions,
): Promise<string[]> {
  const before = await readGrant(key, options);
  const apps = [...new Set([...before.apps, ...itemsOf(added)])];
  await write(key, { ...options, json: true }, { apps, networks: before.networks }, []);
  return apps;
}

/** Removes apps from a grant without printing anything. A grant that loses its last app is deleted. */
export async function reduceGrant(
  key: GrantKey,
  removed: readonly string[],
  options: ObjectOptions,
): Promise<void> {
  const before = await readGrant(key, options);
  const apps = before.apps.filter((app) => !removed.includes(app));
  const grant = apps.length > 0 ? { apps, networks: before.networks } : null;
  await write(key, { ...options, json: true }, grant, []);
}

async function readGrant({ kind, name }: GrantKey, options: ObjectOptions): Promise<Grant> {
  const grant = (await readGrants(options)).find((one) => one.kind === kind && one.name === name);
  return grant ?? { apps: [], networks: [] };
}

export async function readGrants(options: ObjectOptions): Promise<(GrantKey & Grant)[]> {
  const call = { method: "GET", path: "/v1/grants" } as const;
  return (await callJson<{ grants: (GrantKey & Grant)[] }>(apiTarget(options), call)).grants;
}

async function write(
  { kind, name }: GrantKey,
  options: ObjectOptions,
  body: Grant | null,
  lines: string[],
): Promise<object> {
  const path = `/v1/grants/${kind}s/${encodeURIComponent(name)}`;
  const response = await callJson<WriteResponse & { unenforced_by: string[] }>(
    apiTarget(options),
    body === null ? { method: "DELETE", path } : { method: "PUT", path, body },
  );
  if (options.json === true) return response;
  print(lines);
  if (response.unenforced_by.length === 0) return response;
  const edges = visibleText(response.unenforced_by.join(", "));
  remark(`warning: these edges did not respond, and may apply the change late: ${edges}`);
  return response;
}

function keysOf({ host, pool }: GrantOptions): GrantKey[] {
  const names = [...new Set(itemsOf(host ?? pool ?? []))];
  if ((host === undefined) === (pool === undefined) || names.includes(""))
    throw usageError("pass either --host NAME or --pool NAME");
  return names.map((name) => ({ kind: host === undefined ? "pool" : "host", name }));
}

/** Also accepts the comma-separated form that `list` prints. */
function itemsOf(values: readonly string[]): string[] {
  return values.flatMap((value) => value.split(","));
}

function networksText(networks: readonly string[]): string {
  return networks.join(",") || "the host's local addresses";
}
