/** `POST /v1/lookups`, which reads many objects by ID, so that comparing a file costs a few requests. */
import { ADMIN_SCOPE, type SetName, type SetObject } from "#model/rows/set-records.ts";
import { writeText } from "#replica/api/server/api-request.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { ServiceRequest } from "../../service.ts";
import { digestOf } from "../document-digest.ts";
import { DECLARED_KINDS } from "../source-update.ts";
import { paceRead, printAll } from "../../apps/objects/object-routes.ts";
import { objectRequestOf } from "../../apps/objects/service.ts";
import { type ObjectHolders, readHolders } from "./object-holders.ts";
import { LookupRequest, readBody } from "./requests.ts";
import type { ApplyState } from "./service.ts";

export interface Holders {
  /** Only the object's owner reports a source other than Kubernetes. */
  readonly source?: string | undefined;
  /** The name is empty for a set of another scope than the token's. */
  readonly sets: readonly SetName[];
}

/** The parts of a response other than the objects. */
export interface LookupFacts {
  readonly node: string;
  readonly grant?: {
    readonly app: string;
    readonly machine_prefix: string;
    readonly machines_max: number | null;
  };
  /** The digest of each app's `settings` column. The printed settings do not show whether it is empty or closed. */
  readonly settings_digests: Readonly<Record<string, string>>;
  /** The owners that have expired, whose apps and hostnames a `PUT` takes over. */
  readonly expired_nodes: readonly string[];
  /** Lists only the objects that a set or a source has. */
  readonly holders: readonly (SetObject & Holders)[];
}

export async function lookUp(request: ServiceRequest, state: ApplyState): Promise<void> {
  const body = await readBody(request, LookupRequest);
  if (body === null) return;
  const { response, token } = request;
  const { publisher } = state.objects;
  const reading = objectRequestOf(request, state.objects);
  const grant = token?.scope === "app" ? token : undefined;
  const sites = body.backends_of.filter((app) => app === (grant?.app ?? app));
  const backends = await paceRead(request, () =>
    state.replica.store.select(SITE_MACHINES, [JSON.stringify(sites)]),
  );
  const wanted = { ...body, machines: [...body.machines, ...backends.map(([id]) => String(id))] };
  const digests: [string, string][] = [];
  const owners = new Set<string>();
  const holders: ObjectHolders[] = [];
  let text = "{";
  for (const kind of DECLARED_KINDS) {
    text += `"${kind}":[`;
    const ids = [...new Set(wanted[kind])];
    for (let at = 0, separator = ""; at < ids.length && !response.destroyed; at += SLICE_IDS) {
      const printed = await paceRead(request, async () => {
        const reads = ids.slice(at, at + SLICE_IDS).map((id) => reading.backend.get(kind, id));
        const found: StoredObject[] = (await Promise.all(reads)).filter((one) => one !== null);
        for (const one of kind === "machines" ? [] : found) {
          owners.add(one.nodeId);
          if ("settings" in one) digests.push([one.id, digestOf([one.settings])]);
        }
        holders.push(...(await readHolders(state, kind, found)));
        return await printAll(reading, kind, found);
      });
      if (printed === "") continue;
      if (!response.headersSent) response.writeHead(200, JSON_TYPE);
      await writeText(request, text + separator + printed);
      text = "";
      separator = ",";
    }
    text += "],";
  }
  const facts: LookupFacts = {
    node: publisher.nodeId,
    ...(grant && {
      grant: {
        app: grant.app,
        machine_prefix: grant.machine_prefix,
        machines_max: grant.machines_max ?? null,
      },
    }),
    settings_digests: Object.fromEntries(digests),
    expired_nodes: grant ? [] : [...owners].filter((one) => publisher.expiredHosts.hasExpired(one)),
    holders: holders.flatMap((one) => printHolders(one, grant?.app ?? ADMIN_SCOPE)),
  };
  if (!response.headersSent) response.writeHead(200, JSON_TYPE);
  response.end(text + JSON.stringify(facts).slice(1));
}

function printHolders(
  { records, ...object }: ObjectHolders,
  ownScope: string,
): LookupFacts["holders"] {
  const sets = records.map(({ scope, name }) => ({ scope, name: scope === ownScope ? name : "" }));
  return sets.length > 0 || object.source !== undefined ? [{ ...object, sets }] : [];
}

const JSON_TYPE = { "content-type": "application/json" };
/** Number of objects that are in memory and in the store's queue together. */
const SLICE_IDS = 25;
const SITE_MACHINES = `SELECT m.id FROM json_each(?) a CROSS JOIN patina_machines m ON m.app_id = a.value
  WHERE instr(m.id, ':site:')`;
