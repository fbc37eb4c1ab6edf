/** Responds to the queries of `../app-comparison.ts`. A response depends only on a granted app's own rows. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";
import { APP_SETTINGS, valuesByPath } from "#proxy/filters/settings.ts";
import { resolveObject } from "../../../apps/objects/access-checks.ts";
import { printTarget } from "../../../apps/objects/documents/hostname-target.ts";
import { runSettingsTask } from "../../../apps/objects/settings-runner.ts";
import {
  type AppDifferences,
  type AppQuery,
  DEFAULT_SERVICE,
  digestOfValue,
  type WantedHostname,
} from "../app-comparison.ts";

/** Rejects if the store cannot be read. */
export async function findDifferences(
  query: AppQuery,
  isGranted: boolean,
  store: Pick<StoreClient, "getObject">,
): Promise<AppDifferences> {
  if (!isGranted) return { isGranted, settings: [], hostnames: [], cost: 0 };
  const wanted = Object.entries(query.settings);
  const { app: id, rules } = query;
  const stored = wanted.length > 0 || rules ? await store.getObject("apps", id) : null;
  const app = stored && (await resolveObject<"apps">(stored));
  const column = app?.settings ?? "";
  // The API stores normalized values, and validating them again would compile the app's rules.
  const values = valuesByPath(APP_SETTINGS.decodeColumn(column).stored ?? {});
  values.set(DEFAULT_SERVICE, app?.defaultService);
  const settings = wanted.flatMap(([path, digest]) =>
    digestOfValue(values.get(path)) === digest ? [] : path,
  );
  const hostnames: string[] = [];
  for (const one of query.hostnames) {
    const hostname = await store.getObject("hostnames", one.id);
    if (hostname?.appId !== query.app || !hasFields(hostname, one)) hostnames.push(one.id);
  }
  const cost = 1 + query.hostnames.length + Math.floor(column.length / CHARACTERS_PER_UNIT);
  if (rules === undefined) return { isGranted, settings, hostnames, cost };
  const startMs = performance.now();
  const texts = [column, JSON.stringify(rules)];
  const coversRules = await runSettingsTask("coversRules", { id, column, rules }, { texts });
  // Short rules can be slow to compare, so the host pays one unit for each millisecond.
  const durationMs = Math.floor(performance.now() - startMs);
  return { isGranted, settings, hostnames, coversRules, cost: cost + durationMs };
}

function hasFields(stored: HostnameDocument, wanted: WantedHostname): boolean {
  const { service, tcp } = printTarget(stored);
  // Labels always name a service. Edges choose their default, `web`, for a hostname that names none.
  const actual = { service: service ?? "web", tcp, tls: stored.tls };
  return (["service", "tcp", "tls"] as const).every(
    (field) => wanted[field] === undefined || wanted[field] === actual[field],
  );
}

/** The largest settings cost a third of a host's allowance for one second. */
const CHARACTERS_PER_UNIT = 4_096;
