/** `patina hostnames`: lists, adds and removes the hostnames of apps. */
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import { fitColumns } from "../../terminal/fitted-table.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import {
  callJson,
  listObjects,
  type ObjectOptions,
  objectPath,
  removeObjects,
  takeOverQuery,
  writeEach,
  type WriteResponse,
} from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";

/** A hostname as returned by the API. */
interface Hostname {
  readonly id: string;
  readonly app: string;
  readonly service: string | null;
  readonly tcp?: string;
  readonly node: string;
  readonly updated_at: number;
}

interface AddOptions extends ObjectOptions {
  readonly app: string;
  readonly service?: string;
  readonly tls?: string;
  readonly tcp?: string;
  readonly replace?: boolean;
}

export async function list(options: ObjectOptions & { readonly app?: string }): Promise<void> {
  const hostnames = await listObjects<Hostname>(
    apiTarget(options),
    "hostnames",
    { app: options.app },
    rowsMax(options),
  );
  if (options.json === true) return printJson({ hostnames });
  if (hostnames.length === 0) return remark('no hostnames were found; see "patina hostnames add"');
  const rows = hostnames.map(({ id, app, service, tcp, node }) => [
    id,
    app || "-",
    tcp === undefined ? (service ?? "-") : `${service} (TCP, ${tcp})`,
    node || "-",
  ]);
  printFirst(rows, (shown) =>
    print(fitColumns([["hostname", "app", "service", "owner"], ...shown])),
  );
}

export function add(ids: readonly string[], options: AddOptions): Promise<void> {
  const { app, service, tcp, tls } = options;
  return writeEach(ids, options, async (api, id) => {
    const path = objectPath("hostnames", id);
    const kept = options.replace === true ? {} : await fieldsToKeep(api, path, app);
    const response = await callJson<WriteResponse & { warnings: string[] }>(api, {
      method: "PUT",
      path: `${path}${takeOverQuery(options)}`,
      body: {
        ...kept,
        app,
        ...(service === undefined ? {} : { service }),
        ...(tcp === undefined ? {} : { tcp }),
        ...(tls === undefined ? {} : { tls }),
      },
    });
    remark(response.warnings.map((warning) => `${id}: ${warning}`));
    return { response, text: response.version === null ? "no change" : `routes to ${app}` };
  });
}

export function rm(ids: readonly string[], options: ObjectOptions): Promise<void> {
  return removeObjects("hostnames", ids, options);
}

/** Returns the document of an existing hostname. Throws if it routes to another app. */
async function fieldsToKeep(api: ApiOptions, path: string, app: string): Promise<object> {
  const stored = await getIfExists<Hostname>(api, path);
  if (stored === null) return {};
  const { id, node: _node, updated_at: _updatedAt, ...document } = stored;
  if (document.app === app) return document;
  const text = `${id} already routes to the app ${document.app}; ${isPortClaim(id) ? "remove it first" : "use --replace"} to change that`;
  throw usageError(visibleText(text));
}
