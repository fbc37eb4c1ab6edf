/**
 * Finds the access rules that cannot work with the objects of their own input. Each is an error, unless the
 * cluster has the missing part, so only a host or its API can decide it.
 */
import { closestName } from "#base/text/did-you-mean.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { describeOrphanedOptions, listOrphanedOptions } from "../../../filters/auth-mistakes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { listDenials } from "../../../filters/unusable-rules.ts";
import { unmatched } from "../../apps/objects/documents/rule-warnings.ts";
import { isRestricted } from "../app-holds.ts";
import type { ConditionalError, DeclaredKind } from "../source-update.ts";
import type { FileObject } from "./document-file.ts";

/** The state of the cluster, apart from the input. */
export interface ClusterFacts {
  hasDefaultAuth(): Promise<boolean>;
  listHostnames(app: string): Promise<readonly string[]>;
  hasMachines(app: string): Promise<boolean>;
  /** Returns whether the app admits only some clients. */
  isRestricted(app: string): Promise<boolean>;
}

export interface InputObject extends Pick<FileObject, "site" | "isSiteShared"> {
  readonly declaration: {
    readonly kind: DeclaredKind;
    readonly document:
      | Pick<AppDocument, "id" | "settings">
      | { readonly id: string; readonly appId: string };
  };
}

export function findConditionalErrors(objects: readonly InputObject[]): ConditionalError[] {
  const apps = new Map<string, InputObject>();
  const hostnamesByRoutedApp = new Map<string, string[]>();
  for (const object of objects) {
    const { kind, document } = object.declaration;
    if (!("appId" in document)) apps.set(document.id, object);
    else {
      const hostnames = hostnamesByRoutedApp.getOrInsert(document.appId, []);
      if (kind === "hostnames") hostnames.push(document.id);
    }
  }
  // An entry in `apps` shows that the app is meant to have exactly those settings.
  const open = [...hostnamesByRoutedApp.keys()].filter((id) => {
    const one = apps.get(id);
    return one === undefined || (one.site !== undefined && !isRestricted(documentOf(one)));
  });
  return [...apps].flatMap(([app, object]) => {
    const { settings: column } = documentOf(object);
    const settings = APP_SETTINGS.decodeColumn(column ?? "").stored ?? {};
    const hostnames = hostnamesByRoutedApp.get(app);
    const errors: ConditionalError[] = [];
    const options = listOrphanedOptions(settings);
    if (options.length > 0)
      errors.push({ kind: "auth", app, text: `app ${app}: ${describeOrphanedOptions(options)}` });
    if (object.site === app && object.isSiteShared !== true)
      errors.push(...findForeignHostnames(app, settings, hostnames ?? []));
    const rules = guardedRulesOf(column).filter(
      (name) => name !== "routes" || listDenials(settings).length > 0,
    );
    const intended = hostnames === undefined && rules.length > 0 ? findIntended(app, open) : null;
    if (intended === null) return errors;
    const text =
      `app ${app} has ${rules.join(" and ")}, but no hostname or machine has that app ID, so the rule does not` +
      ` protect ${intended}; did you mean "${intended}"? Otherwise give ${app} a hostname or machine`;
    return [...errors, { kind: "routes", app, text, intended, isRedefined: apps.has(intended) }];
  });
}

/** Returns the errors that the cluster does not resolve. */
export async function confirmErrors(
  errors: readonly ConditionalError[],
  facts: ClusterFacts,
): Promise<ConditionalError[]> {
  const confirmed: ConditionalError[] = [];
  for (const error of errors) if (!(await isResolved(error, facts))) confirmed.push(error);
  return confirmed;
}

async function isResolved(error: ConditionalError, facts: ClusterFacts): Promise<boolean> {
  if (error.kind === "auth") return await facts.hasDefaultAuth();
  const hostnames = await facts.listHostnames(error.app);
  if (error.kind === "hostnames") return matchesAny(error.names, hostnames);
  if (hostnames.length > 0 || (await facts.hasMachines(error.app))) return true;
  return !error.isRedefined && (await facts.isRestricted(error.intended));
}

/** Finds the rules of a site that keep clients out, but only of hostnames that the site does not have. */
function findForeignHostnames(
  app: string,
  settings: AppSettings,
  own: readonly string[],
): ConditionalError[] {
  // Requests from another app have that app's hostname.
  if ((settings["route_from"] ?? settings["replay_from"]) !== undefined) return [];
  const certificates = [settings["client_certificates"]].flat().filter(isObject);
  const rules = [
    ...listDenials(settings),
    ...certificates.filter(({ optional }) => optional !== true),
  ];
  return rules.flatMap(({ hostnames }) => {
    const names = hostnames as readonly string[] | undefined;
    if (names === undefined || matchesAny(names, own)) return [];
    const text =
      `site ${app} does not have the hostname ${names[0]}, so the rule for that name protects nothing;` +
      " correct the rule or add the hostname. If it is published in another way, set the site's app";
    return { kind: "hostnames", app, text, names };
  });
}

function matchesAny(names: readonly string[], hostnames: readonly string[]): boolean {
  return unmatched(names, hostnames).length < names.length;
}

/** The app of a site is named after its first hostname, so `shop` may stand for `shop.example`. */
function findIntended(app: string, open: readonly string[]): string | null {
  const prefix = `${app.toLowerCase()}.`;
  return open.find((id) => id.startsWith(prefix)) ?? closestName(app, open);
}

function documentOf({ declaration }: InputObject): AppDocument {
  return declaration.document as AppDocument;
}
