/** Helpers for commands that send a single request to the replica's admin socket. */
import { isNotRunning, sendAdminRequest } from "#replica/admin/admin-client.ts";
import { printJson, remark } from "../terminal/output.ts";
import { adminTarget, configFileOf, type GlobalOptions } from "./client/targets.ts";
import { installationFor, startHint } from "../config/system-host.ts";

/**
 * Sends a request and prints the replies as Corrosion does: JSON to stdout and log lines to stderr.
 */
export async function printAdminReplies(request: unknown, options: GlobalOptions): Promise<void> {
  for await (const reply of repliesTo(request, options)) {
    if (reply.kind === "json") printJson(reply.value);
    else remark(reply.msg.split("\n"));
  }
}

/** Sends a request, and prints all of its JSON replies as one array. */
export async function printAdminList(request: unknown, options: GlobalOptions): Promise<void> {
  const values: unknown[] = [];
  for await (const reply of repliesTo(request, options)) {
    if (reply.kind === "json") values.push(reply.value);
    else remark(reply.msg.split("\n"));
  }
  printJson(values);
}

/** Sends a request that has a single JSON reply, and returns that reply. */
export async function adminRequest(request: unknown, options: GlobalOptions): Promise<unknown> {
  let value: unknown = null;
  for await (const reply of repliesTo(request, options)) {
    if (reply.kind === "json") value = reply.value;
  }
  return value;
}

/** Yields the replies. If Patina is not running, the error explains how to start this installation. */
async function* repliesTo(request: unknown, options: GlobalOptions) {
  try {
    yield* sendAdminRequest({ path: adminTarget(options) }, request);
  } catch (error) {
    if (error instanceof Error && isNotRunning(error))
      error.message += `, or ${startHint(installationFor(configFileOf(options)))}`;
    throw error;
  }
}
