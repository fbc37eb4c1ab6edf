/** `patina hosts drain` and `resume`. */
import { PatinaError } from "#base/errors.ts";
import { parseJson } from "#replica/api/body/api-json.ts";
import { visibleText } from "#base/text/visible-text.ts";
import type { HostDrain, HostResumption } from "#proxy/control/lifecycle/drain-operations.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callApi } from "../client/api-client.ts";
import {
  callJson,
  type ObjectOptions,
  objectPath,
  requireSupported,
} from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";

export async function drain(
  host: string,
  options: ObjectOptions & { readonly timeout: string; readonly yes?: boolean },
): Promise<void> {
  const api = apiTarget(options);
  const route = `${objectPath("hosts", host)}/drain?timeout=${encodeURIComponent(options.timeout)}`;
  const plan = await callJson<HostDrain>(api, { method: "POST", path: `${route}&dry_run=true` });
  const apps = plan.apps_without_machines;
  if (apps.length > 0) {
    const effect = `these apps have no other healthy machine, and will be down until ${host} resumes`;
    await confirm(`${effect}: ${visibleText(apps.join(", "))}`, options);
  }
  const path = `${route}&confirm=${apps.length > 0 || options.yes === true}`;
  const response = await callApi(api, { method: "POST", path, isLong: true });
  const text = await response.text();
  const parsed = parseJson(text);
  const result = (parsed.ok ? parsed.value : {}) as Partial<HostDrain> & { error?: string };
  const { machines, warnings = [], error } = result;
  if (machines === undefined)
    return void (await requireSupported({ ...response, text: async () => text }));
  remark(warnings.map((warning) => `warning: ${warning}`));
  if (options.json === true) printJson(result);
  else
    print(
      machines.map((one) => `${one.id}: ${one.drained ? "drained" : `not drained: ${one.error}`}`),
    );
  if (error !== undefined)
    throw new PatinaError("DRAIN_TIMEOUT", `${visibleText(error)}; they stay cordoned`);
  remark(`${host} is drained, and stays so until "patina hosts resume ${host}"`);
}

export async function resume(host: string, options: ObjectOptions): Promise<void> {
  const path = `${objectPath("hosts", host)}/resume`;
  const result = await callJson<HostResumption>(apiTarget(options), { method: "POST", path });
  if (options.json === true) return printJson(result);
  print([
    ...result.machines.map((id) => `${id}: uncordoned`),
    ...result.still_cordoned.map((id) => `${id}: keeps its own cordon`),
  ]);
  remark(`${host} is in service`);
}
