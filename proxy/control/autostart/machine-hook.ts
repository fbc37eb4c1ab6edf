/** Runs the operator's command, or posts to the operator's URL, to start or stop a machine. */
import { request as httpsRequest } from "node:https";
import { errorText } from "#base/errors.ts";
import { http } from "#base/net/node-http.ts";
import type { AutostartConfig } from "../../config/autostart-section.ts";
import { runCommand } from "../run-command.ts";

/** A URL, or a program with its arguments. */
export type Hook = string | readonly string[];

export interface HookCall {
  readonly action: "start" | "stop";
  readonly machine: string;
  readonly app: string;
  readonly node: string;
}

export function hookOf(config: AutostartConfig, action: HookCall["action"]): Hook | undefined {
  return config[`${action}_command`] ?? config[`${action}_url`];
}

/**
 * Runs a hook and returns the reason for its failure, or null on success. Never rejects. `signal`
 * aborts the hook.
 */
export async function runHook(
  hook: Hook,
  call: HookCall,
  signal: AbortSignal,
): Promise<string | null> {
  // IDs written through SQL are not validated, so a program could mistake one for an option or a
  // path.
  if (!ID.test(call.machine) || !ID.test(call.app)) {
    return "the id of the machine or its app is not one that the API accepts";
  }
  try {
    return await (typeof hook === "string" ? post(hook, call, signal) : run(hook, call, signal));
  } catch (error) {
    return errorText(error);
  }
}

function run(
  [program = "", ...words]: readonly string[],
  call: HookCall,
  signal: AbortSignal,
): Promise<string | null> {
  const filled = words.map((word) =>
    word.replaceAll(/\{(machine|app)\}/g, (_, name: "machine" | "app") => call[name]),
  );
  const env = { PATINA_MACHINE: call.machine, PATINA_APP: call.app };
  return runCommand([program, ...filled], { env, signal, timeoutText: TIMED_OUT });
}

/** Posts the call as JSON. Redirects are not followed. */
function post(url: string, call: HookCall, signal: AbortSignal): Promise<string | null> {
  const send = new URL(url).protocol === "https:" ? httpsRequest : http.request;
  const headers = { "content-type": "application/json" };
  return new Promise((resolve, reject) => {
    const request = send(url, { method: "POST", headers, agent: false, signal }, (response) => {
      const { statusCode: status = 0 } = response;
      resolve(status >= 200 && status < 300 ? null : `the URL answered ${status}`);
      response.destroy();
    });
    request.on("error", (error) =>
      signal.aborted ? resolve(`the URL ${TIMED_OUT}`) : reject(error),
    );
    request.end(JSON.stringify(call));
  });
}

const ID = /^[A-Za-z0-9][\w.:-]{0,127}$/;
const TIMED_OUT = "took longer than autostart.timeout_ms";
