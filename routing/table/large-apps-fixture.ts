/** Builds apps with many services, checks and routes, and measures the work that they cause. */
import type { CountSteps } from "#tests/fuzz/step-counter.ts";
import { NO_STEERING, SteeredPicker } from "../pick/steering.ts";
import { RoutingTable } from "../routing-table.ts";
import { rowOf, rowsEvent, settingsRow } from "../rows-fixture.ts";
import type { RowChange } from "../types.ts";
import { appRouteOf } from "./app-routes.ts";
import { allocateSharedTable } from "./shared-table.ts";

export const RULE_TARGET = settingsRow({ route_from: ["b"] });

/** Returns for each scenario the factor by which its steps grow when the app is four times as large. */
export async function measureGrowth(countSteps: CountSteps): Promise<Record<string, number>> {
  const growth: Record<string, number> = {};
  for (const [name, prepare] of Object.entries(SCENARIOS)) {
    const [small, large] = [await countSteps(prepare(2)), await countSteps(prepare(8))];
    growth[name] = large.count / small.count;
  }
  return growth;
}

/** Each scenario prepares an app whose size is proportional to `size`, and returns the measured work. */
const SCENARIOS: Record<string, (size: number) => () => unknown> = {
  becomeRuleTarget: (size) => {
    const table = tableOf(machinesWithServices(size, 100));
    return () => table.apply(rowsEvent([RULE_TARGET]));
  },
  addHostnames: (size) => {
    const table = tableOf(machinesWithServices(size, 100));
    const rows = serviceNames(size).map((name) => namedHostnameRow(name, name));
    return () => table.apply(rowsEvent(rows));
  },
  exposeOverTcp: (size) => {
    const table = tableOf(machinesWithServices(size, 100, "tcp"));
    const rows = serviceNames(size).map((name) => namedHostnameRow(name, `tcp@${name}`));
    return () => table.apply(rowsEvent(rows));
  },
  publishAndDelete: (size) => {
    const table = tableOf([settingsRow({ auto_start_machines: true, route_from: ["b"] })]);
    const checks = Array.from({ length: size * 100 }, (_, at) => `c${at}`);
    const rows = [
      ...machinesWithServices(1, size * 100),
      ...checks.map((name) => checkRow("m0", "m0-0", name, "passing")),
      checkRow("m0", "", "up", "critical"),
    ];
    return () => {
      table.apply(rowsEvent(rows));
      table.apply(rowsEvent(rows.map((one) => ({ ...one, row: null }))));
    };
  },
  failOneMachine: (size) => {
    const table = tableOf([RULE_TARGET, ...machinesWithServices(size, 100)]);
    return () => table.apply(rowsEvent([checkRow("m0", "", "up", "critical")]));
  },
  preferAbsentRegions: (size) => {
    const ids = Array.from({ length: 400 }, (_, at) => `m${at}`);
    const table = tableOf(ids.flatMap((id) => [machineRow(id), serviceRow(id, "web", "http")]));
    const absent = Array.from({ length: size * 2 }, (_, at) => `r${at}`);
    const steering = { ...NO_STEERING, preferredRegions: [...absent, "ams"] };
    const request = { route: appRouteOf("a"), isLocal: true, steering };
    const picker = new SteeredPicker(table.reader);
    picker.pick(request, [], 0);
    return () => picker.pick(request, [], 0);
  },
  pickByService: (size) => {
    const table = tableOf([RULE_TARGET, ...machinesWithServices(size, 100)]);
    const routes = serviceNames(2).map((name) => appRouteOf("a", name));
    return () => routes.map((route) => table.pick(route, [], 0));
  },
};

export function planOf() {
  const size = { bytesMax: 2 ** 21, servicesMax: 4_096, hostsMax: 16 };
  return allocateSharedTable({ ...size, readers: 1, salt: [1, 2] });
}

export function tableOf(rows: readonly RowChange[]): RoutingTable {
  const options = { standpoint: { region: "ams" }, shared: planOf(), hasDirectory: true };
  const table = new RoutingTable(options);
  table.apply(rowsEvent(rows));
  return table;
}

/** Returns machines `m0`, `m1` and so on, whose services all have different names. */
export function machinesWithServices(
  machines: number,
  services: number,
  protocol = "http",
): RowChange[] {
  return Array.from({ length: machines }, (_, at) => `m${at}`).flatMap((id) => [
    machineRow(id),
    ...Array.from({ length: services }, (_, at) => serviceRow(id, `${id}-${at}`, protocol)),
  ]);
}

function serviceNames(machines: number): string[] {
  return Array.from({ length: machines * 100 }, (_, at) => `m${Math.floor(at / 100)}-${at % 100}`);
}

export function machineRow(id: string, app: string | null = "a"): RowChange {
  const row = { id, app_id: app, region: "ams", state: "started" };
  return rowOf("machines", [id], app === null ? null : row);
}

export function serviceRow(id: string, name: string, protocol: string | null): RowChange {
  const row = { machine_id: id, name, protocol, address: "192.0.2.1:80" };
  return rowOf("services", [id, name], protocol === null ? null : row);
}

export function checkRow(
  id: string,
  service: string,
  name: string,
  status: string | null,
): RowChange {
  const row = { machine_id: id, service, name, status };
  return rowOf("checks", [id, service, name], status === null ? null : row);
}

export function namedHostnameRow(label: string, service: string | null): RowChange {
  const hostname = `${label}.test`;
  const row = { hostname, app_id: "a", service: `a/${service}` };
  return rowOf("hostnames", [hostname], service === null ? null : row);
}
