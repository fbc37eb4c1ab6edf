/** `patina cache purge`: removes an app's responses from the cache of every edge. */
import { PatinaError } from "#base/errors.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import type { EdgeConfirmation } from "#proxy/filters/cache/purge-messages.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callApi } from "../client/api-client.ts";
import { objectPath, requireSupported, type ObjectOptions } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";

interface PurgeOptions extends ObjectOptions {
  readonly url?: readonly string[];
  readonly prefix?: readonly string[];
  readonly tag?: readonly string[];
  readonly all?: boolean;
  readonly wait?: boolean;
  readonly requireAll?: boolean;
  readonly timeout?: string;
}

interface PurgeResponse {
  readonly error?: string;
  readonly warnings: readonly string[];
  readonly edges?: readonly EdgeConfirmation[];
}

export async function purge(app: string, options: PurgeOptions): Promise<void> {
  const {
    url: urls,
    prefix: prefixes,
    tag: tags,
    all,
    wait,
    requireAll = false,
    timeout,
  } = options;
  if ((all === true) === ((urls ?? prefixes ?? tags) !== undefined)) {
    throw usageError("specify either --all, or any of --url, --prefix and --tag");
  }
  const query = new URLSearchParams({
    wait: String(wait === true || requireAll || timeout !== undefined),
  });
  if (timeout !== undefined) query.set("timeout", timeout);
  if (requireAll) query.set("require_all", "true");
  const path = `${objectPath("apps", app)}/purge?${query.toString()}`;
  const body = { urls, prefixes, tags, all };
  const answer = await callApi(apiTarget(options), { method: "POST", path, body, isLong: true });
  const text = await answer.text();
  if (parseObject(text)?.["code"] !== "PURGE_TIMEOUT")
    await requireSupported({ status: answer.status, text: () => Promise.resolve(text) });
  const response = JSON.parse(text) as PurgeResponse;
  if (options.json === true) printJson(response);
  else printResult(app, response);
  if (response.error !== undefined)
    throw new PatinaError("PURGE_TIMEOUT", visibleText(response.error));
}

function printResult(app: string, { warnings, edges }: PurgeResponse): void {
  remark(warnings.map((warning) => `warning: ${warning}`));
  if (edges === undefined) return print(`the purge of ${app} is stored and will replicate`);
  print(formatListing([["edge", "state"], ...edges.map(({ node, state }) => [node, state])]));
  if (edges.some(({ state }) => state === "down"))
    remark("warning: an edge that is down or unreachable applies the purge when it reconnects");
}
