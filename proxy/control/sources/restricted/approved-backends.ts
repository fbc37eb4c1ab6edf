/**
 * Finds the backends that an edit of a site must not remove or add until a member approves it, because the
 * approved definition still routes the site's requests.
 */
import { isObject } from "#model/settings/setting-values.ts";
import type { AppDocument, MachineDocument } from "#replica/store/write/objects.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import { DEFAULT_SERVICE, digestOfValue } from "../../hosts/uplink/app-comparison.ts";
import { readSettings } from "../docker/label-settings.ts";
import { authAppOf } from "../../apps/objects/auth-app.ts";
import { MAIN_SERVICE } from "../sites/site-types.ts";
import { isSiteMachine } from "../sites/site-machines.ts";
import type { Declaration } from "../source-update.ts";
import type { ConfirmedRules } from "./confirmed-rules.ts";
import type { WantedApp } from "./wanted-apps.ts";

/** Returns a check for named backends, which would receive any path while their app has no default service. */
export function createEarlyCheck(
  wanted: readonly WantedApp[],
  { keys, approved }: ConfirmedRules,
): (machine: Declaration) => boolean {
  const defaultByApp = new Map<string, unknown>();
  for (const { query, rules, rulesKey, values } of wanted) {
    const hasDefault = approved.get(query.app)?.has(DEFAULT_SERVICE) ?? keys.has(rulesKey);
    if (rules.includes(DEFAULT_SERVICE) && !hasDefault)
      defaultByApp.set(query.app, values.get(DEFAULT_SERVICE));
  }
  return ({ document }) => {
    const { appId, services } = document as MachineDocument;
    const main = defaultByApp.get(appId);
    const isNamed = (name: string) => name !== main && !name.startsWith(SITE_PATH_SERVICE);
    return main !== undefined && services.some(({ name }) => isNamed(name));
  };
}

/**
 * Returns the machines that a site no longer declares but still needs, as the site's app by machine ID.
 * Rejects if the store cannot be read.
 */
export async function findApprovedBackends(
  declarations: readonly Declaration[],
  approved: ReadonlyMap<string, ReadonlyMap<string, unknown>>,
  backend: Pick<ObjectBackend, "list">,
): Promise<Map<string, string>> {
  const declared = declarations.flatMap(({ kind, document }) => {
    if (kind !== "machines") return [];
    const { appId, services } = document as MachineDocument;
    return services.map(({ name, address }) => ({ appId, name, address }));
  });
  const byApp = Map.groupBy(declared, ({ appId }) => appId);
  const byAddress = Map.groupBy(declared, ({ address }) => address);
  const siteById = new Map<string, string>();
  for (const { kind, document, site } of declarations) {
    if (kind !== "apps" || document.id !== site) continue;
    const values = approved.get(site);
    const rules = [values?.get("routes") ?? []].flat() as Rule[];
    const routed = new Set(rules.flatMap(({ to = [] }) => to.flatMap((one) => one.service ?? [])));
    const names = new Set(byApp.get(site)?.map(({ name }) => name));
    const removed = routed.difference(names);
    // A redirect that replaces the site's `backends` takes effect only once it is approved.
    const main = (values?.get(DEFAULT_SERVICE) as string | undefined) ?? MAIN_SERVICE;
    if (!names.has(main)) {
      const { routes } = readSettings((document as AppDocument).settings).values;
      if (digestOfValue(routes) !== digestOfValue(values?.get("routes"))) removed.add(main);
    }
    const auth = values?.get("forward_auth");
    const authApp = authAppOf(site);
    const lacksAuth = isObject(auth) && auth["app"] === authApp && !byApp.has(authApp);
    for (const appId of [...(removed.size > 0 ? [site] : []), ...(lacksAuth ? [authApp] : [])]) {
      const machines = await backend.list("machines", { appId, after: "", limit: MACHINES_MAX });
      for (const { id, services } of machines) {
        const isUsed = appId === authApp || services.some(({ name }) => removed.has(name));
        // The site's requests must not reach another app that now has the address.
        const isReused = services.some(({ address }) =>
          byAddress.get(address)?.some((one) => one.appId !== appId),
        );
        if (isUsed && !isReused && isSiteMachine({ kind: "machines", id })) siteById.set(id, site);
      }
    }
  }
  return siteById;
}

/** The default quota of a host. */
const MACHINES_MAX = 1_000;
