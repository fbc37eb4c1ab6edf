import Database from "better-sqlite3";
import { expect, test } from "vitest";
import type { ConnectAs } from "#model/rows/source-address.ts";
import { watchLocalUsers } from "./local-user-scan.ts";
import type { Problem } from "../../problem.ts";

test.each([
  ["127.0.0.2:5432 via w@192.0.2.2:8787", "tls", null, "remote", null],
  ["127.0.0.1:5432", "tcp", "local", "remote", null],
  ["127.0.0.1:5432", "tcp", "remote", "remote", null],
  ["127.0.0.1:5432", "tcp", null, "local", null],
  ["127.0.0.1:5432", "tcp", null, "remote", null],
  ["127.0.0.1:3000", "http", null, "remote", null],
  ["192.0.2.2:5432", "tcp", null, "remote", null],
  ["[::1]:5432", "tcp", null, "remote", "Publish it at 127.0.0.1, or accept"],
  ["unix:/run/db.sock via w", "tcp", null, "remote", "Publish it at 127.0.0.1, or accept"],
  ["unix:/run/db.sock via w", "tcp", "local", "remote", null],
  ["[::1]:3000", "http", "remote", "local", "is unreachable"],
] as const)(
  "a service at %s with the protocol %s, connect_as %s and the default %s has the problem %j",
  async (address, protocol, connectAs, configured, expected) => {
    const problems = await scan({ address, protocol, connectAs, configured });
    expect(problems.map(({ app }) => app)).toEqual(expected === null ? [] : ["db"]);
    expect(problems[0]?.message ?? "").toContain(expected ?? "");
  },
);

test("after a write, only the machines at risk are read again, and a fixed one is dropped", async () => {
  const service = { address: "[::1]:5432", protocol: "tcp", connectAs: null } as const;
  const { database, listener, reports, rowCounts } = watch({ ...service, configured: "remote" });
  await expect.poll(() => reports.at(-1)?.length).toBe(1);
  rowCounts.length = 0;
  database.exec("UPDATE patina_services SET address = '127.0.0.1:5432'");
  listener({ id: "1", services: [] });
  await expect.poll(() => reports.at(-1), { timeout: 60_000 }).toEqual([]);
  expect(rowCounts).toEqual([1]);
});

async function scan(service: Parameters<typeof watch>[0]): Promise<readonly Problem[]> {
  const { reports } = watch(service);
  await expect.poll(() => reports, { interval: 1 }).toHaveLength(1);
  return reports[0] ?? [];
}

/** Watches one service, which follows more than a page of machines without services. */
function watch(service: {
  readonly address: string;
  readonly protocol: string;
  readonly connectAs: ConnectAs | null;
  readonly configured: ConnectAs;
}) {
  const { address, protocol, connectAs, configured } = service;
  const database = new Database(":memory:");
  database.exec(`CREATE TABLE patina_machines (id, app_id, node_id, state AS ('started'));
    CREATE TABLE patina_services (machine_id, name, address, protocol);
    CREATE TABLE patina_checks (machine_id, service, name, status);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600)
      INSERT INTO patina_machines SELECT i, 'idle', 'w' FROM n;
    INSERT INTO patina_machines VALUES ('db-1', 'db', 'w'), ('far-1', 'far', 'other');
    INSERT INTO patina_services VALUES ('db-1', 'pg', '${address}', '${protocol}'), ('far-1', 'pg', '[::1]:1', 'tcp')`);
  if (connectAs !== null)
    database.exec(`INSERT INTO patina_checks VALUES ('db-1', '@connect', 'pg', '${connectAs}')`);
  const rowCounts: number[] = [];
  const select = (sql: string, params: unknown[]) => {
    const rows = database.prepare(sql).raw().all(params);
    rowCounts.push(rows.length);
    return Promise.resolve(rows);
  };
  const reports: (readonly Problem[])[] = [];
  const report = (problems: readonly Problem[]): void => void reports.push(problems);
  const listener = watchLocalUsers({ store: { select } as never, node: "w", configured, report });
  return { database, listener, reports, rowCounts };
}
