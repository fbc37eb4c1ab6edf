/** `patina apply`: publishes the objects in a file or directory, or shows what would change. */
import { PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { sitesSection } from "#proxy/config/sites-section.ts";
import { NOUNS, type FileObject } from "#proxy/control/sources/files/document-file.ts";
import { type SiteDefaults, withSiteDefaults } from "#proxy/control/sources/sites/site-defaults.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { printDeclaration } from "#proxy/control/sources/declaration.ts";
import { print, remark } from "../../terminal/output.ts";
import { callApi, requireSuccess, type ApiOptions } from "../client/api-client.ts";
import {
  plannedRuleWarnings,
  ruleHostnamesIn,
  UNUSED_RULE,
} from "#proxy/control/apps/objects/documents/rule-warnings.ts";
import { diffObjects } from "#proxy/control/apps/objects/documents/object-diff.ts";
import { listObjects, objectPath, withNode } from "../client/objects-client.ts";
import type { AppDocument, HostnameDocument } from "#replica/store/write/objects.ts";
import { CountLine, rowsMax } from "../../terminal/long-output.ts";
import { awaitReplacement, confirm, handOver, probeFirst } from "./applied-handovers.ts";
import {
  type AppliedSites,
  comparePrinted,
  type Handover,
  matchBackends,
  warnAboutFailingBackends,
} from "./applied-sites.ts";
import type { DeployLimits } from "./deploy.ts";
import { loadFiles, requireObjects } from "./object-files.ts";
import { hostOfSites } from "./site-host.ts";
import { assertRulesWork } from "./rule-checks.ts";
import { assertNoSuspendedMove } from "./suspended-moves.ts";

interface ApplyOptions extends DeployLimits {
  readonly dryRun?: boolean;
  /** Called only if the files have a site, because other objects need no config. */
  readonly readSiteDefaults?: () => SiteDefaults;
}

/**
 * Validates all files first, and publishes nothing if one has an error. It then publishes the
 * objects that differ from the replica's. It deletes only the backends that a site has replaced, after a handover.
 */
export async function apply(
  path: string,
  api: ApiOptions,
  { dryRun = false, readSiteDefaults = () => sitesSection.parse({}), ...limits }: ApplyOptions,
): Promise<void> {
  const { objects, handovers } = await loadObjects(path, api, readSiteDefaults);
  const counts = { created: 0, changed: 0, unchanged: 0 };
  // A later hostname can resolve a warning about an app's rules, so only the last response counts.
  const ruleWarnings = new Map<string, readonly string[]>();
  const run: Run = { api, dryRun, isIncomplete: false };
  using progress = new CountLine();
  // The differences are the purpose of a dry run, so it lists all of them.
  const listedMax = dryRun ? Infinity : rowsMax();
  const record = ({ declaration }: FileObject, { result, lines, warnings }: Outcome): void => {
    const { kind, document } = declaration;
    counts[result] += 1;
    const written = counts.created + counts.changed;
    progress.update(`${written + counts.unchanged} of ${objects.length} objects`);
    if (result === "unchanged") return;
    if (kind !== "machines")
      ruleWarnings.set("appId" in document ? document.appId : document.id, warnings);
    if (written > listedMax + 1) return;
    progress.clear();
    if (written > listedMax) return print("further objects are only counted");
    print([
      `${result === "created" ? "+" : "~"} ${NOUNS[kind]} ${document.id}`,
      ...(dryRun ? lines.map((line) => `    ${line}`) : []),
    ]);
  };
  const removeOld = async ({ old }: Handover, isDone = false): Promise<void> => {
    progress.clear();
    for (const id of old) {
      const request = { method: "DELETE", path: objectPath("machines", id) } as const;
      if (!dryRun && !isDone) await requireSuccess(await callApi(api, request));
      print(`- machine ${id}`);
    }
  };
  for (const one of dryRun ? [] : handovers) await probeFirst(api, one, limits);
  for (const one of handovers) if (one.order === "evict") await removeOld(one);
  const gradual = handovers.filter(({ order }) => order !== "evict");
  const added = new Set(gradual.flatMap((one) => one.added));
  const delayed = new Set(gradual.flatMap(({ app, order }) => (order === "normal" ? [] : app)));
  const moving = new Set(gradual.flatMap((one) => one.moving.map(({ hostname }) => hostname)));
  const isLast = ({ declaration: { kind, document } }: FileObject): boolean =>
    kind === "apps" && delayed.has(document.id);
  const { first = [], last = [] } = Object.groupBy(objects, (one) =>
    isLast(one) || moving.has(one) ? "last" : "first",
  );
  await applyAll(
    first.filter((one) => !added.has(one)),
    run,
    record,
  );
  progress.clear();
  for (const one of gradual) {
    const isDone = !dryRun && (await handOver(api, one, limits));
    for (const object of one.added)
      record(object, isDone ? CREATED : await applyObject(object, run));
    if (!dryRun && !isDone) await awaitReplacement(api, one, limits);
    await removeOld(one, isDone);
  }
  for (const object of last) record(object, await applyObject(object, run));
  progress.clear();
  for (const one of dryRun ? [] : handovers)
    if (one.order === "evict" || one.former.length + one.moving.length > 0)
      await confirm(api, one, limits);
  if (!dryRun) await warnAboutFailingBackends(api, { objects, handovers });
  for (const [app, lines] of dryRun ? await checkRules(api, objects) : ruleWarnings)
    remark(lines.map((line) => `app ${app}: ${line}`));
  const { created, changed, unchanged } = counts;
  print(
    dryRun
      ? `${created} to create, ${changed} to change, ${unchanged} unchanged; nothing was written`
      : `${created} created, ${changed} changed, ${unchanged} unchanged`,
  );
}

interface Run {
  readonly api: ApiOptions;
  readonly dryRun: boolean;
  /** A host that has not caught up cannot show what exists, but accepts every object. */
  isIncomplete: boolean;
}

interface Outcome {
  readonly result: "created" | "changed" | "unchanged";
  /** The differences from the stored object. */
  readonly lines: readonly string[];
  readonly warnings: readonly string[];
}

async function applyAll(
  objects: readonly FileObject[],
  run: Run,
  record: (object: FileObject, outcome: Outcome) => void,
): Promise<void> {
  for (const batch of batchesOf(objects)) {
    const results = await Promise.allSettled(batch.map((object) => applyObject(object, run)));
    for (const [at, result] of results.entries())
      if (result.status === "fulfilled") record(batch[at] as FileObject, result.value);
    for (const [at, result] of results.entries()) {
      if (result.status === "fulfilled") continue;
      if (batch.length === 1) throw result.reason;
      // The API may have rejected the request only because of the concurrent ones.
      record(batch[at] as FileObject, await applyObject(batch[at] as FileObject, run));
    }
  }
}

/**
 * Groups the objects that are sent concurrently, so that the store can commit them together. A batch has one
 * kind, because access rules must precede their routes. It has one hostname per app, because the warnings
 * about an app's rules depend on the order of its hostnames.
 */
function batchesOf(objects: readonly FileObject[]): FileObject[][] {
  const sizeMax = objects.length > SEQUENTIAL_OBJECTS_MAX ? BATCH_OBJECTS : 1;
  const appOf = ({ declaration }: FileObject): string =>
    (declaration.document as HostnameDocument).appId;
  const batches: FileObject[][] = [];
  for (const object of objects) {
    const { kind } = object.declaration;
    const last = batches.at(-1) ?? [];
    const isOrdered = kind === "hostnames" && last.some((other) => appOf(other) === appOf(object));
    if (last[0]?.declaration.kind === kind && last.length < sizeMax && !isOrdered)
      last.push(object);
    else batches.push([object]);
  }
  return batches;
}

async function applyObject({ declaration, body: written }: FileObject, run: Run): Promise<Outcome> {
  const { api, dryRun } = run;
  const { kind, document } = declaration;
  const body = withNode(api, kind, written);
  const label = `${NOUNS[kind]} ${document.id}`;
  const url = `/v1/${kind}/${encodeURIComponent(document.id)}`;
  try {
    const found = run.isIncomplete ? "unknown" : await readStored(api, url, dryRun);
    run.isIncomplete ||= found === "unknown";
    const isNew = typeof found === "string";
    const wanted = printDeclaration(declaration, APP_SETTINGS) as Record<string, unknown>;
    const lines = diffObjects(isNew ? {} : found, wanted);
    if (!isNew && lines.length === 0) {
      const isChanged = !dryRun && kind === "apps" && (await putAgain(api, url, body));
      return { result: isChanged ? "changed" : "unchanged", lines, warnings: [] };
    }
    const warnings = dryRun ? [] : await put(api, { url, body, label, wanted });
    if (warnings === null) return { result: "unchanged", lines: [], warnings: [] };
    const weakened =
      !isNew && kind === "apps" ? comparePrinted(document.id, found, wanted).weakened : [];
    if (weakened.length > 0)
      remark([`app ${document.id}: this change removes or weakens ${weakened.join(" and ")}`]);
    return { result: isNew ? "created" : "changed", lines, warnings };
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    throw new PatinaError(error.code, `${label}: ${error.message}`, { cause: error });
  }
}

/**
 * Writes an app that looks unchanged, because the API shows neither whether its settings are absent or empty,
 * nor whether a merge has closed it. Returns false if that changes nothing, or if another host owns the app.
 */
async function putAgain(api: ApiOptions, path: string, body: unknown): Promise<boolean> {
  const response = await callApi(api, { method: "PUT", path, body });
  if (response.status !== 409)
    return (JSON.parse(await requireSuccess(response)) as { version: unknown }).version !== null;
  await response.text();
  return false;
}

type Stored = Record<string, unknown> | "absent" | "unknown";

/** Reads an object. A dry run fails if the host cannot tell whether it exists. */
async function readStored(api: ApiOptions, path: string, dryRun: boolean): Promise<Stored> {
  const response = await callApi(api, { method: "GET", path });
  if (response.status !== 404 && (response.status !== 503 || dryRun))
    return JSON.parse(await requireSuccess(response)) as Stored;
  await response.text();
  return response.status === 404 ? "absent" : "unknown";
}

/**
 * Returns the warnings about the hostnames in the app's rules, and prints the others. Returns null if another
 * host has just published an object that equals `wanted`.
 */
async function put(
  api: ApiOptions,
  {
    url,
    body,
    label,
    wanted,
  }: {
    readonly url: string;
    readonly body: unknown;
    readonly label: string;
    readonly wanted: Record<string, unknown>;
  },
): Promise<string[] | null> {
  const response = await callApi(api, { method: "PUT", path: `${url}?strict=true`, body });
  const stored = response.status === 409 ? await readStored(api, url, false) : "absent";
  if (typeof stored !== "string" && diffObjects(stored, wanted).length === 0) {
    await response.text();
    return null;
  }
  const { warnings } = JSON.parse(await requireSuccess(response)) as { warnings: string[] };
  // Warnings about one field were printed with their position when the file was read.
  const ofApp = warnings.filter((line) => /^(?:services?|default_service): /.test(line));
  remark(ofApp.map((line) => `${label}: ${line}`));
  return warnings.filter((line) => UNUSED_RULE.test(line));
}

/** Checks the rules of the declared apps against the hostnames that they would have after publishing. */
async function checkRules(
  api: ApiOptions,
  objects: readonly FileObject[],
): Promise<Map<string, readonly string[]>> {
  const documentsOf = (kind: string) =>
    objects.flatMap(({ declaration }) => (declaration.kind === kind ? declaration.document : []));
  const hostnames = documentsOf("hostnames") as HostnameDocument[];
  const declared = new Set(hostnames.map(({ id }) => id));
  const warnings = new Map<string, readonly string[]>();
  for (const { id: app, settings } of documentsOf("apps") as AppDocument[]) {
    if (ruleHostnamesIn(settings).length === 0) continue;
    const published = await listObjects<{ id: string }>(api, "hostnames", { app });
    // A file may move a published hostname to another app.
    const own = [
      ...published.filter(({ id }) => !declared.has(id)),
      ...hostnames.filter(({ appId }) => appId === app),
    ].map(({ id }) => id);
    warnings.set(app, plannedRuleWarnings(settings, own));
  }
  return warnings;
}

/** Returns the objects in publishing order. Throws `USAGE` with the errors of all files. */
async function loadObjects(
  path: string,
  api: ApiOptions,
  readSiteDefaults: () => SiteDefaults,
): Promise<AppliedSites> {
  const objects = requireObjects([path]);
  await assertRulesWork(path, objects, api);
  await assertNoSuspendedMove(api, objects);
  if (objects.every(({ site }) => site === undefined)) return { objects, handovers: [] };
  // A site's machines must get the same IDs as from the host's watched directory.
  const node = await hostOfSites(api, objects);
  const named = loadFiles([path], node);
  if (named.errors.length > 0) throw usageError(named.errors.join("\n"));
  const defaults = readSiteDefaults();
  const all = named.objects.map((object) => withSiteDefaults(object, defaults));
  return await matchBackends(all, api, node);
}

const CREATED: Outcome = { result: "created", lines: [], warnings: [] };
/** Up to this many objects are sent one by one, so that nothing is written after a rejected object. */
const SEQUENTIAL_OBJECTS_MAX = 100;
/** Number of concurrent requests, each of which uses one of the API's connections. */
const BATCH_OBJECTS = 32;
