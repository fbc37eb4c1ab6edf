/**
 * Generates random row changes over a small key space, so that they often hit the same row, and
 * compares a routing table with its reference model.
 */
import * as fc from "fast-check";
import { expect } from "vitest";
import type { RoutingTable } from "./routing-table.ts";
import { sortRows, type TableModel } from "./table-model-fixture.ts";
import type { RowChange } from "./types.ts";

export const HERE = { region: "ams" };
/** Table limits, several times larger than the generated rows need. */
export const SIZE = { bytesMax: 2 ** 18, servicesMax: 512, hostsMax: 16, salt: [1, 2] } as const;
export const ACTOR = "00112233-4455-6677-8899-aabbccddeeff";
export const WATERMARK = { databaseId: "d", dbVersion: 1 };
export const HOSTS = ["a.test", "b.test", "*.c.test", "ü.test"];

export const id = (prefix: string, count: number) =>
  fc.nat(count - 1).map((at) => `${prefix}${at}`);
const serviceName = fc.constantFrom("web", "admin", "ws");
const settingsColumn = fc.constantFrom(null, null, '{"via":true}', '{"via":false}', "no JSON");
const optional = <T>(row: fc.Arbitrary<T>) => fc.option(row, { freq: 4 });

/**
 * Generates a random change to any routing row, with machine IDs drawn from a pool of size
 * `machines`.
 */
export const changeAmong = (machines: number): fc.Arbitrary<RowChange> =>
  fc.oneof(
    fc.tuple(id("n", 3), optional(fc.constantFrom("ams", "fra", ""))).map(([node, region]) => {
      const place = { latitude: null, longitude: null };
      const row = { id: node, actor_id: `actor-${node}`, region, kind: "worker", ...place };
      return changeOf("nodes", [node], region === null ? null : row);
    }),
    fc
      .tuple(id("a", 3), optional(serviceName), settingsColumn)
      .map(([app, default_service, settings]) => {
        if (settings !== null)
          return changeOf("apps", [app], { id: app, default_service, settings });
        return changeOf(
          "apps",
          [app],
          default_service === null ? null : { id: app, default_service },
        );
      }),
    fc
      .tuple(fc.constantFrom(...HOSTS), optional(id("a", 3)), fc.option(serviceName))
      .map(([hostname, app_id, name]) => {
        const service = name === null ? null : `${app_id}/${name}`;
        return changeOf(
          "hostnames",
          [hostname],
          app_id === null ? null : { hostname, app_id, service },
        );
      }),
    fc
      .record({
        id: id("m", machines),
        app_id: id("a", 3),
        node_id: fc.constantFrom("n0", "n1", "n2", ""),
        region: fc.constantFrom("ams", "gru", ""),
        state: fc.constantFrom("started", "started", "stopped", ""),
      })
      .chain((row) => optional(fc.constant(row)).map((one) => changeOf("machines", [row.id], one))),
    fc
      .record({
        machine_id: id("m", machines),
        name: serviceName,
        protocol: fc.constantFrom("http", "http", "https", "tcp"),
        address: fc.constantFrom(
          "192.0.2.1:80",
          "[2001:db8::1]:80",
          "[2001:DB8::1]:80",
          "no address",
        ),
        soft_limit: fc.nat(3),
        hard_limit: fc.nat(3),
      })
      .chain((row) =>
        optional(fc.constant(row)).map((one) =>
          changeOf("services", [row.machine_id, row.name], one),
        ),
      ),
    fc
      .record({
        machine_id: id("m", machines),
        service: fc.constantFrom("web", "", "ws"),
        name: fc.constantFrom("up", "disk"),
        status: fc.constantFrom("passing", "passing", "warning", "critical", ""),
      })
      .chain((row) =>
        optional(fc.constant(row)).map((one) =>
          changeOf("checks", [row.machine_id, row.service, row.name], one),
        ),
      ),
  );

/** Builds a row change in the change stream's format. */
export function changeOf(table: string, key: readonly string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: ACTOR, version: 1 };
}

/** Asserts that the table's rows, candidates and picks match the reference model. */
export function expectSame(table: RoutingTable, model: TableModel): void {
  expect(sortRows(table.rows())).toEqual(model.rows());
  for (const host of HOSTS) {
    const { appId, candidates } = table.explain(host, 0);
    const keys = candidates.map(({ candidate }) => candidate.key);
    const expected = model.candidates(host, HERE);
    expect(appId === null ? null : keys).toEqual(expected);
    const picked = table.pick(host, [], 0).candidate;
    if (expected === null || expected.length === 0) expect(picked).toBeNull();
    else expect(expected).toContain(picked?.key);
  }
}
