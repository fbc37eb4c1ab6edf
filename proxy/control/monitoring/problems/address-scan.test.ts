import Database from "better-sqlite3";
import { expect, test } from "vitest";
import { AddressScan } from "./address-scan.ts";

/** Each machine is `HOST APP ADDRESS [PROTOCOL [STATE]]`. */
test.each<[string, string[], string | null]>([
  [
    "two hosts' apps at one address",
    ["edge a 172.17.0.2:80", "w b [::ffff:172.17.0.2]:80"],
    "172.17.0.2:80 (a-1 of edge, and b-1 of w)",
  ],
  [
    "another computer's address on the edge's bridge",
    ["edge a 172.18.0.2:80", "w b 172.18.0.2:80"],
    "own container bridge: b-1 (172.18.0.2:80 on w, docker0 here)",
  ],
  ["the edge's own container", ["edge a 172.18.0.2:80"], null],
  ["one host's apps at one address", ["w a 10.0.0.2:80", "w b 10.0.0.2:80"], null],
  ["a stopped machine's address", ["edge a 10.0.0.2:80 http stopped", "w b 10.0.0.2:80"], null],
  ["a shared HTTPS origin", ["edge a 203.0.113.1:443 https", "w b 203.0.113.1:443 https"], null],
  ["HTTP to a public address", ["w a 192.0.2.2:80"], "unencrypted"],
  ["TCP to a public IPv6 address", ["w a [2001:db8::1]:80 tcp"], "unencrypted"],
  ["the edge's own addresses", ["edge a 192.0.2.1:80", "edge b 127.0.0.1:80"], null],
  ["another computer's loopback", ["w a [::1]:80"], "loopback: a-1 ([::1]:80 on w)"],
  [
    "a machine on a later page",
    [...Array.from({ length: 2_000 }, (_, at) => `w p${at} 10.0.0.2:80`), "w a 192.0.2.2:80"],
    "a-1",
  ],
])("the address scan classifies %s", async (_, machines, expected) => {
  const database = new Database(":memory:").exec(`
    CREATE TABLE patina_nodes (id, address);
    CREATE TABLE patina_machines (id PRIMARY KEY, app_id, node_id, state);
    CREATE TABLE patina_services (machine_id, address, protocol);
    INSERT INTO patina_nodes VALUES ('edge', '192.0.2.1:8787'), ('w', '192.0.2.2:8787')`);
  for (const machine of machines) {
    const [host, app, address, protocol = "http", state = "started"] = machine.split(" ");
    database.exec(`
      INSERT INTO patina_machines VALUES ('${app}-1', '${app}', '${host}', '${state}');
      INSERT INTO patina_services VALUES ('${app}-1', '${address}', '${protocol}')`);
  }
  const select = (sql: string, params: unknown[]) =>
    Promise.resolve(database.prepare(sql).raw().all(params));
  const scan = new AddressScan(
    { store: { select } as never, ownIps: () => ["192.0.2.1"] },
    { read: () => [{ name: "docker0", network: "172.18.0.0/16", except: [] }] },
  );
  const messages = (await scan.list()).map(({ message }) => message);
  expect(messages).toHaveLength(expected === null ? 0 : 1);
  expect(messages.join()).toContain(expected ?? "");
});
