/** `patina rollout`: moves an app's traffic to a new version, service or app, by changing its `split`. */
import { usageError } from "../../errors.ts";
import type { SplitSetting } from "#routing/rules/rule-settings.ts";
import { print, printJson } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import type { AppsOptions } from "./app-views.ts";
import { patchApp, readApp } from "./apps.ts";
import { canaryOf, nameOf, promoted, withCanary } from "./rollout-split.ts";

interface SetOptions extends AppsOptions {
  readonly toVersion?: string;
  readonly toService?: string;
  readonly toApp?: string;
  readonly percent: string;
  readonly sticky?: string;
}

export async function set(id: string, options: SetOptions): Promise<void> {
  const { toApp: app, toService: service, toVersion: version } = options;
  const before = await readSplit(id, options);
  const named = { ...(app && { app }), ...(service && { service }), ...(version && { version }) };
  const to = before?.to ?? [];
  const canary = Object.keys(named).length > 0 ? named : canaryOf(id, to);
  const percent = Number(/^(\d+(?:\.\d{1,2})?)%?$/.exec(options.percent)?.[1]);
  if (!(percent <= 100))
    throw usageError(`--percent must be from 0 to 100, not "${options.percent}"`);
  const sticky = options.sticky ?? before?.sticky;
  await write(id, { to: withCanary(id, to, canary, percent), ...(sticky && { sticky }) }, options);
}

/** Makes the canary the stable destination. */
export async function promote(id: string, options: AppsOptions): Promise<void> {
  const before = await readSplit(id, options);
  await write(id, { ...before, to: promoted(id, before?.to ?? []) }, options);
}

/** Keeps the canary in the split with no share. Otherwise its machines would get traffic like any other. */
export async function abort(id: string, options: AppsOptions): Promise<void> {
  const before = await readSplit(id, options);
  const to = before?.to ?? [];
  await write(id, { ...before, to: withCanary(id, to, canaryOf(id, to), 0) }, options);
}

export async function clear(id: string, options: AppsOptions): Promise<void> {
  await patchApp(id, { unset: ["split"] }, options);
  await show(id, options);
}

export async function show(id: string, options: AppsOptions): Promise<void> {
  const split = await readSplit(id, options);
  if (options.json === true) return printJson({ app: id, split: split ?? null });
  if (split === undefined)
    return print(`${id} has no traffic split between versions, so all of its machines get traffic`);
  const total = split.to.reduce((sum, { weight = 1 }) => sum + weight, 0);
  const rows = split.to.map((one) => [
    `${Number((((one.weight ?? 1) * 100) / total).toFixed(2))}%`,
    nameOf(id, one),
  ]);
  print([...alignColumns(rows), ...(split.sticky ? [`sticky by ${split.sticky}`] : [])]);
}

async function readSplit(id: string, options: AppsOptions): Promise<SplitSetting | undefined> {
  return (await readApp(id, options))?.settings?.["split"] as SplitSetting | undefined;
}

async function write(id: string, split: SplitSetting, options: AppsOptions): Promise<void> {
  await patchApp(id, { set: { split } }, options);
  await show(id, options);
}
