/** `patina deploy`: starts a deploy on a host, and prints its progress. */
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import type {
  DeployEvent,
  DeployRequest,
  DeployResult,
} from "../../../proxy/control/deploys/operations.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callApi } from "../client/api-client.ts";
import { type ObjectOptions, objectPath, requireSupported } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";

/** It needs no signal handler, because the host rolls back when the connection closes. */
export async function deploy(
  app: string,
  options: ObjectOptions & DeployRequest & { readonly timeout: string },
): Promise<void> {
  const { to, check, service, timeout, json } = options;
  if (to === undefined && (check ?? service) !== undefined)
    throw new PatinaError("USAGE", "--check and --service need --to; a site has its own check");
  const response = await callApi(apiTarget(options), {
    method: "POST",
    path: `${objectPath("apps", app)}/deploy?timeout=${encodeURIComponent(timeout)}`,
    body: { to, check, service },
    isLong: true,
  });
  const result = await followDeploy(response, json === true ? remark : print);
  if (json === true) printJson(result);
  else print(`${app}: deployed`);
}

/** Passes a deploy's progress to `report`, and returns its result. Throws the deploy's error. */
export async function followDeploy(
  response: Awaited<ReturnType<typeof callApi>>,
  report: (line: string) => void,
): Promise<DeployResult> {
  if (response.status !== 200) await requireSupported(response);
  for await (const line of createInterface({ input: Readable.from(response.body) })) {
    const { progress, warning, result, error, code = "" } = JSON.parse(line) as DeployEvent;
    if (progress !== undefined) report(progress);
    if (warning !== undefined) remark(`warning: ${warning}`);
    if (error !== undefined)
      throw new PatinaError(OWN_CODES.has(code) ? code : "API_REFUSED", visibleText(error));
    if (result !== undefined) return result;
  }
  throw new PatinaError(
    "API_UNREACHABLE",
    "the host stopped during the deploy; repeat the command",
  );
}

/** The errors that have an exit code. */
const OWN_CODES = new Set(["DEPLOY_REJECTED", "DEPLOY_FAILED", "DRAIN_TIMEOUT"]);
