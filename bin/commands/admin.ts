/** Helpers for commands that send a single request to the replica's admin socket. */
import { sendAdminRequest } from "../../replica/admin/admin-client.ts";
import { printJson, remark } from "../terminal/output.ts";
import { adminTarget, type GlobalOptions } from "./client/targets.ts";

/**
 * Sends a request and prints the replies as Corrosion does: JSON to stdout and log lines to stderr.
 */
export async function printAdminReplies(request: unknown, options: GlobalOptions): Promise<void> {
  for await (const reply of sendAdminRequest({ path: adminTarget(options) }, request)) {
    if (reply.kind === "json") printJson(reply.value);
    else remark(reply.msg.split("\n"));
  }
}

/** Sends a request, and prints all of its JSON replies as one array. */
export async function printAdminList(request: unknown, options: GlobalOptions): Promise<void> {
  const values: unknown[] = [];
  for await (const reply of sendAdminRequest({ path: adminTarget(options) }, request)) {
    if (reply.kind === "json") values.push(reply.value);
    else remark(reply.msg.split("\n"));
  }
  printJson(values);
}

/** Sends a request that has a single JSON reply, and returns that reply. */
export async function adminRequest(request: unknown, options: GlobalOptions): Promise<unknown> {
  let value: unknown = null;
  for await (const reply of sendAdminRequest({ path: adminTarget(options) }, request)) {
    if (reply.kind === "json") value = reply.value;
  }
  return value;
}
