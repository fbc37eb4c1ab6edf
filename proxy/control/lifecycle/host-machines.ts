/** Reads the machines that the drain of a host covers, and the apps that depend on them. */
import { CORDON_CHECK, IS_DRAINABLE } from "#model/rows/cordon.ts";
import type { Replica } from "#replica/replica.ts";

type Reader = Pick<Replica, "query">;

export async function listHostMachines(
  replica: Reader,
  host: string,
): Promise<{ readonly id: string; readonly isCordoned: boolean }[]> {
  const sql = `SELECT m.id, ${IS_CORDONED} FROM patina_machines m WHERE ${OF_HOST} ORDER BY +m.id`;
  const rows = await replica.query({ sql, params: [host] });
  return rows.map(([id, isCordoned]) => ({ id: String(id), isCordoned: Number(isCordoned) === 1 }));
}

/** Returns the apps with a service that this host provides, and no healthy machine of a live host does. */
export async function listDependentApps(
  replica: Reader,
  host: string,
  downHosts: readonly string[],
): Promise<string[]> {
  const params = [host, JSON.stringify([host, ...downHosts])];
  return (await replica.query({ sql: DEPENDENT_APPS, params })).map(([app]) => String(app));
}

const OF_HOST = `m.node_id = ? AND ${IS_DRAINABLE}`;
const IS_CORDONED = `EXISTS (SELECT 1 FROM patina_checks
  WHERE machine_id = m.id AND service = '${CORDON_CHECK.service}' AND name = '${CORDON_CHECK.name}')`;
const DEPENDENT_APPS = `SELECT DISTINCT +m.app_id FROM patina_machines m
  CROSS JOIN patina_services s ON s.machine_id = m.id
  WHERE ${OF_HOST} AND NOT ${IS_CORDONED} AND NOT EXISTS (
    SELECT 1 FROM patina_machines other
    CROSS JOIN patina_services same ON same.machine_id = other.id AND same.name = s.name
    WHERE other.app_id = m.app_id AND other.state = 'started'
      AND other.node_id NOT IN (SELECT value FROM json_each(?))
      AND NOT EXISTS (SELECT 1 FROM patina_checks
        WHERE machine_id = other.id AND service IN ('', s.name) AND status = 'critical'))
  ORDER BY 1`;
