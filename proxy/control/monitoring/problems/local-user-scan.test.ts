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

/** Scans one service, which follows more than a page of machines without services. */
function scan(service: {
  readonly address: string;
  readonly protocol: string;
  readonly connectAs: ConnectAs | null;
  readonly configured: ConnectAs;
}): Promise<readonly Problem[]> {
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
  const select = (sql: string, params: unknown[]) =>
    Promise.resolve(database.prepare(sql).raw().all(params));
  return new Promise((report) => {
    watchLocalUsers({ store: { select } as never, node: "w", configured, report });
  });
}
