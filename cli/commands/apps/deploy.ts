/** `patina deploy`: starts a deploy on a host, and prints its progress. */
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import type {
  DeployEvent,
  DeployRequest,
  DeployResult,
} from "#proxy/control/deploys/operations.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { type ApiOptions, callApi } from "../client/api-client.ts";
import { type ObjectOptions, objectPath, requireSupported } from "../client/objects-client.ts";
import { apiTargetWithNode } from "../client/targets.ts";

export interface DeployLimits {
  readonly timeout?: string;
  readonly drainTimeout?: string;
}

/** It needs no signal handler, because the host rolls back when the connection closes. */
export async function deploy(
  app: string,
  options: ObjectOptions & DeployRequest & DeployLimits & { readonly toVersion?: string },
): Promise<void> {
  const { to, check, service, toVersion: version, json } = options;
  try {
    if (to === undefined && (check ?? service ?? version) !== undefined)
      throw usageError("--check, --service and --to-version need --to; a site has its own check");
    const body = { to, check, service, version };
    const response = await requestDeploy(apiTargetWithNode(options), app, body, options);
    const result = await followDeploy(response, json === true ? remark : print);
    if (json === true) printJson({ ...result, may_stop_old: true });
    else print(`${app}: deployed`);
  } catch (error) {
    if (json === true && error instanceof PatinaError)
      printJson({ may_stop_old: false, reason: error.message, code: error.code });
    throw error;
  }
}

export function requestDeploy(
  api: ApiOptions,
  app: string,
  body: DeployRequest,
  { timeout = "60s", drainTimeout }: DeployLimits,
): ReturnType<typeof callApi> {
  const query = new URLSearchParams({
    timeout,
    ...(drainTimeout && { drain_timeout: drainTimeout }),
  });
  const path = `${objectPath("apps", app)}/deploy?${query.toString()}`;
  return callApi(api, { method: "POST", path, body: { ...body, node: api.node }, isLong: true });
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
    if (result?.streams)
      report(
        `WebSockets and event streams that end when you stop the old process: ${result.streams}`,
      );
    if (result !== undefined) return result;
  }
  throw new PatinaError(
    "API_UNREACHABLE",
    "the host stopped during the deploy; repeat the command",
  );
}

/** The errors that have an exit code. */
const OWN_CODES = new Set(["DEPLOY_REJECTED", "DEPLOY_FAILED", "DRAIN_TIMEOUT"]);
