import { expect, test } from "vitest";
import { DASHBOARD_ADDRESS } from "#model/rows/dashboard-address.ts";
import { RoutingTable } from "../../routing-table.ts";
import type { RowChange } from "../../types.ts";

test("an edge uses another edge's dashboard only while the app does not have its own", () => {
  const table = new RoutingTable({ standpoint: { region: "x" }, ownNodeId: "here" });
  const machinesAfter = (rows: readonly RowChange[]): string[] => {
    table.apply({ kind: "rows", rows, watermark: { databaseId: "d", dbVersion: 1 } });
    return table.explain("dash.lan", 0).candidates.map(({ candidate }) => candidate.machineId);
  };
  const hostname = change("hostnames", ["dash.lan"], { hostname: "dash.lan", app_id: "a" });
  expect(machinesAfter([hostname, ...dashboardOf("there")])).toEqual(["there"]);
  expect(machinesAfter(dashboardOf("here"))).toEqual(["here"]);
  expect(table.explain("dash.lan", 0).excluded).toMatchObject([
    { machineId: "there", reason: "this edge serves its own dashboard" },
  ]);
  expect(machinesAfter(dashboardOf("third"))).toEqual(["here"]);
  const deletions = dashboardOf("here").map((one) => ({ ...one, row: null }));
  expect(machinesAfter(deletions).toSorted()).toEqual(["there", "third"]);
});

function dashboardOf(edge: string): RowChange[] {
  const address = `${DASHBOARD_ADDRESS} via ${edge}@192.0.2.1:8787`;
  return [
    change("machines", [edge], {
      id: edge,
      app_id: "a",
      node_id: edge,
      region: "x",
      state: "started",
    }),
    change("services", [edge, "web"], { machine_id: edge, name: "web", protocol: "http", address }),
  ];
}

function change(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "", version: 1 };
}
