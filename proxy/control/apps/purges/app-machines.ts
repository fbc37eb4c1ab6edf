/** Reads the facts about an app's machines from which the deploy watcher detects deploys. */
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { AppMachines } from "../../../filters/cache/purge-messages.ts";
import type { DeployedMachine } from "./deploy-detection.ts";

/** Omits the machines that are cordoned or have no service, and the apps that have no others. */
export async function readMachines(
  store: Pick<StoreClient, "select">,
  apps: readonly string[],
): Promise<AppMachines[]> {
  const rows = await store.select(MACHINES, [JSON.stringify(apps)]);
  return rows.map(([app, machines]) => [String(app), String(machines)]);
}

export function parseMachines(text: string): DeployedMachine[] {
  type Row = [string, string, number, string, string, number];
  return (JSON.parse(text) as Row[]).map(
    ([id, version, assignedAtMs, services, addresses, isServing]) => ({
      id,
      version,
      assignedAtMs,
      services,
      addresses,
      isServing: isServing === 1,
    }),
  );
}

const IS_FAILING = `EXISTS (SELECT 1 FROM patina_checks c WHERE c.machine_id = m.id
  AND c.service IN ('', s.name) AND c.status NOT IN ('passing', 'warning'))`;
const MACHINES = `SELECT app_id, json_group_array(json(machine) ORDER BY id) FROM (
  SELECT m.app_id, m.id, json_array(CAST(m.id AS TEXT), CAST(coalesce(v.status, '') AS TEXT),
    CAST(coalesce(v.updated_at, 0) AS INTEGER), group_concat(s.name ORDER BY s.name),
    group_concat(s.address ORDER BY s.name), m.state = 'started' AND NOT min(${IS_FAILING})) AS machine
  FROM patina_machines m CROSS JOIN patina_services s ON s.machine_id = m.id
  LEFT JOIN patina_checks v ON v.machine_id = m.id
    AND v.service = '${VERSION_ROW.service}' AND v.name = '${VERSION_ROW.name}'
  WHERE m.app_id IN (SELECT value FROM json_each(?)) AND NOT EXISTS (SELECT 1 FROM patina_checks c
    WHERE c.machine_id = m.id AND c.service = '${CORDON_CHECK.service}' AND c.name = '${CORDON_CHECK.name}')
  GROUP BY m.app_id, m.id) GROUP BY app_id`;
