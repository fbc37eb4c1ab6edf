/** `patina machines`: lists machines, takes them out of service and removes them. */
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { fitColumns, minuteText } from "../../terminal/fitted-table.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { type ApiOptions, callApi } from "../client/api-client.ts";
import {
  actOnObjects,
  callJson,
  listObjects,
  type ObjectOptions,
  objectPath,
  removeObjects,
  requireSupported,
  type WriteResponse,
} from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";

/** A machine as returned by the API. */
interface Machine {
  readonly id: string;
  readonly app: string;
  readonly node: string;
  readonly region: string;
  readonly state: string;
  readonly services: readonly {
    readonly name: string;
    readonly address: string;
    readonly via?: string;
    readonly protocol: string;
    readonly soft_limit: number;
    readonly hard_limit: number;
  }[];
  readonly checks: readonly { service: string; name: string; status: string; type?: string }[];
  readonly cordoned_at?: number;
  readonly updated_at: number;
}

interface DrainResponse extends WriteResponse {
  readonly error?: string;
  readonly edges: readonly { readonly node: string; readonly state: string }[];
}

export async function list(
  options: ObjectOptions & { readonly app?: string; readonly node?: string },
): Promise<void> {
  const machines = await listObjects<Machine>(
    apiTarget(options),
    "machines",
    options,
    rowsMax(options),
  );
  if (options.json === true) return printJson({ machines });
  if (machines.length === 0) return remark("no machines were found");
  const rows = machines.map((machine) => [
    machine.id,
    machine.app || "-",
    machine.node || "-",
    machine.region || "-",
    `${machine.state || "-"}${machine.cordoned_at === undefined ? "" : ",cordoned"}`,
    checksText(machine),
    [...new Set(machine.services.map(({ address }) => address))].join(" ") || "-",
  ]);
  const heading = ["machine", "app", "owner", "region", "state", "checks", "address"];
  printFirst(rows, (shown) => print(fitColumns([heading, ...shown])));
}

export async function show(id: string, options: ObjectOptions): Promise<void> {
  const path = objectPath("machines", id);
  const machine = await callJson<Machine>(apiTarget(options), { method: "GET", path });
  if (options.json === true) return printJson(machine);
  const { cordoned_at: cordonedAt } = machine;
  print(
    fitColumns([
      ["machine", machine.id],
      ["app", machine.app || "-"],
      ["owner", machine.node || "-"],
      ["region", machine.region || "-"],
      ["state", machine.state || "-"],
      ["cordoned", cordonedAt === undefined ? "no" : `since ${minuteText(cordonedAt)} UTC`],
      ["updated", machine.updated_at === 0 ? "-" : `${minuteText(machine.updated_at)} UTC`],
    ]),
  );
  printSection(
    ["service", "address", "protocol", "soft limit", "hard limit"],
    machine.services.map(({ name, address, via, protocol, soft_limit: soft, hard_limit: hard }) => [
      name,
      via === undefined ? address : `${address} via ${via}`,
      protocol,
      String(soft || "-"),
      String(hard || "-"),
    ]),
  );
  printSection(
    ["check", "service", "type", "status"],
    machine.checks.map(({ name, service, type = "-", status }) => [
      name,
      service || "-",
      type,
      status,
    ]),
  );
}

export function cordon(ids: readonly string[], options: ObjectOptions): Promise<void> {
  const texts = ["cordoned", "already cordoned"] as const;
  return actOnObjects({ kind: "machines", name: "cordon", texts }, ids, options);
}

export function uncordon(ids: readonly string[], options: ObjectOptions): Promise<void> {
  const texts = ["uncordoned", "was not cordoned"] as const;
  return actOnObjects({ kind: "machines", name: "uncordon", texts }, ids, options);
}

/** Drains the machines concurrently, so that one that fails or is slow does not keep the others in service. */
export async function drain(
  given: readonly string[],
  options: ObjectOptions & { readonly timeout: string },
): Promise<void> {
  const api = apiTarget(options);
  const ids = [...new Set(given)];
  for (const id of ids) await warnIfLast(api, id, ids);
  const results: object[] = [];
  const errors: PatinaError[] = [];
  const drainAndReport = async (index: number, id: string): Promise<void> => {
    try {
      const { response, text } = await drainOne(api, id, options.timeout);
      results[index] = { id, ...response };
      if (options.json !== true) print(`${id}: ${text}`);
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      errors.push(error);
      results[index] = { id, error: error.message, code: error.code };
      if (options.json !== true && ids.length > 1) print(`${id}: not drained: ${error.message}`);
    }
  };
  const queue = ids.entries();
  const work = async (): Promise<void> => {
    for (const [index, id] of queue) await drainAndReport(index, id);
  };
  await Promise.all(Array.from({ length: DRAINS_MAX }, work));
  if (options.json === true) printJson({ results });
  const [first] = errors;
  if (first === undefined) return;
  if (ids.length === 1) throw first;
  throw new PatinaError(first.code, `${errors.length} of ${ids.length} machines are not drained`);
}

export function rm(ids: readonly string[], options: ObjectOptions): Promise<void> {
  return removeObjects("machines", ids, options);
}

async function drainOne(api: ApiOptions, id: string, timeout: string) {
  const path = `${objectPath("machines", id)}/drain?timeout=${encodeURIComponent(timeout)}`;
  const answer = await callApi(api, { method: "POST", path, isLong: true });
  if (answer.status === 504) {
    const { error = "" } = JSON.parse(await answer.text()) as DrainResponse;
    throw new PatinaError("DRAIN_TIMEOUT", visibleText(error));
  }
  const response = JSON.parse(await requireSupported(answer)) as DrainResponse;
  const down = response.edges.filter(({ state }) => state === "down");
  remark(down.map(({ node }) => `warning: edge ${node} is down or unreachable, and was skipped`));
  const count = response.edges.length - down.length;
  return { response, text: `drained on ${count} ${count === 1 ? "edge" : "edges"}` };
}

/** Warns before the drain, so that the operator can interrupt it and uncordon the machine. */
async function warnIfLast(api: ApiOptions, id: string, drained: readonly string[]): Promise<void> {
  const response = await callApi(api, { method: "GET", path: objectPath("machines", id) });
  const text = await response.text();
  // The drain reports the error.
  if (response.status !== 200) return;
  const machine = JSON.parse(text) as Machine;
  const others = (await listObjects<Machine>(api, "machines", { app: machine.app })).filter(
    (one) => !drained.includes(one.id),
  );
  const last = machine.services.find(
    ({ name }) => isServing(machine, name) && !others.some((one) => isServing(one, name)),
  );
  if (last === undefined) return;
  remark(
    `warning: ${id} is the last healthy machine of ${machine.app} (service ${last.name}) that this host` +
      ` knows, so requests may fail; "patina machines uncordon ${id}" returns it to service`,
  );
}

function isServing(
  { state, cordoned_at: cordonedAt, services, checks }: Machine,
  name: string,
): boolean {
  return (
    state === "started" &&
    cordonedAt === undefined &&
    services.some((service) => service.name === name) &&
    !checks.some(({ service, status }) => status === "critical" && [name, ""].includes(service))
  );
}

/** Returns the number of checks that allow traffic, and the total, as in `2/3`. */
function checksText({ checks }: Machine): string {
  const passing = checks.filter(({ status }) => status === "passing" || status === "warning");
  return checks.length === 0 ? "-" : `${passing.length}/${checks.length}`;
}

function printSection(heading: readonly string[], rows: readonly (readonly string[])[]): void {
  if (rows.length > 0) print(["", ...fitColumns([heading, ...rows])]);
}

/** Number of concurrent drains, which is the API's limit for an app token. */
const DRAINS_MAX = 32;
