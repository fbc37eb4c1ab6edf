import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { ChangeStreamEvent } from "#replica/types.ts";
import {
  allocateSharedTable,
  attachReader,
  NextTable,
  planOfNextBuilder,
  planOfReader,
  type SharedTableOptions,
  type SharedTablePlan,
} from "./table/shared-table.ts";
import { ReaderEpochs } from "./table/memory/reader-epochs.ts";
import type { TableReader } from "./table/table-reader.ts";
import type { RoutingTableOptions } from "./routing-table-options.ts";
import { RoutingTable } from "./routing-table.ts";
import type { Candidate, RowChange } from "./types.ts";

describe("RoutingTable.pick", () => {
  test("picks the machine on the host with the lowest measured RTT", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")]);
    table.sampleRtt({ nodeId: "n1" }, 80);
    table.sampleRtt({ nodeId: "n2" }, 12);
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });

  test("prefers a measured host over an unmeasured host in another region", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")]);
    table.sampleRtt({ nodeId: "n2" }, 150);
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });

  test.each(["ams", "AMS"])(
    "prefers the edge's own region (%s) when no host is measured",
    (region) => {
      const table = tableWith([
        ...app("a"),
        ...machine("m1", "n1", { region: "gru" }),
        ...machine("m2", "n2", { region }),
      ]);
      expect(pick(table)).toEqual(["m2", "nearest"]);
    },
  );

  test("orders unmeasured hosts by their coordinates", () => {
    const table = new RoutingTable({
      standpoint: { region: "ams", coordinates: { latitude: 52.3, longitude: 4.8 } },
    });
    feed(table, [
      ...app("a"),
      node("n1", { latitude: 35.5, longitude: 139.8 }),
      node("n2", { latitude: 50.0, longitude: 8.6 }),
      ...machine("m1", "n1"),
      ...machine("m2", "n2"),
    ]);
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });

  test("picks the next-nearest machine when the nearest is at its soft limit", () => {
    const table = near2();
    fill(table, "m1", 2);
    expect(pick(table)).toEqual(["m2", "spill"]);
  });

  test("picks the nearest machine below its hard limit when all are at their soft limit", () => {
    const table = near2();
    fill(table, "m1", 2);
    fill(table, "m2", 2);
    expect(pick(table)).toEqual(["m1", "overSoft"]);
  });

  test("skips a machine at its hard limit, and returns allFull when every machine is", () => {
    const table = near2();
    fill(table, "m1", 4);
    fill(table, "m2", 2);
    expect(pick(table)).toEqual(["m2", "overSoft"]);
    fill(table, "m2", 2);
    expect(pick(table)).toEqual([null, "allFull"]);
  });

  test("treats limits beyond 32 bits as unlimited", () => {
    const limits = { soft: 2n ** 40n, hard: 2n ** 62n };
    const table = tableWith([...app("a"), ...machine("m1", "n1", limits)]);
    fill(table, "m1", 50);
    expect(pick(table)).toEqual(["m1", "nearest"]);
    expect(table.explain("a.test", 0).candidates[0]?.band).toBe("belowSoft");
  });

  test("treats a hard limit of 0 as unlimited", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1", { soft: 1n, hard: 0n })]);
    fill(table, "m1", 50);
    expect(pick(table)).toEqual(["m1", "overSoft"]);
  });

  test("picks the machine with the fewest in-flight requests among equally near ones", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n1")]);
    fill(table, "m1", 1);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    fill(table, "m2", 2);
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("distributes picks evenly across equally near idle machines", () => {
    const table = tableWith(
      [...app("a")].concat(...["m1", "m2", "m3"].map((id) => machine(id, "n1"))),
    );
    const counts = new Map<string | null, number>();
    for (let turn = 0; turn < 300; turn++) {
      const [id] = pick(table);
      counts.set(id, (counts.get(id) ?? 0) + 1);
    }
    expect([...counts.values()]).toEqual([100, 100, 100]);
  });

  test("skips excluded machines, and returns noMachine when all are excluded", () => {
    const table = near2();
    const first = candidate(table, "m1");
    const second = candidate(table, "m2");
    expect(pick(table, [first.key])).toEqual(["m2", "nearest"]);
    expect(pick(table, [first.key, second.key])).toEqual([null, "noMachine"]);
  });

  test("property: picks a machine that is not excluded or full, and is tied for nearest among those on the same side of their soft limit", async () => {
    await fc.assert(
      fc.property(
        fc.array(
          fc.record({
            rtt: fc.integer({ min: 0, max: 300 }),
            load: fc.integer({ min: 0, max: 6 }),
            isExcluded: fc.boolean(),
          }),
          { minLength: 1, maxLength: 8 },
        ),
        (hosts) => {
          const table = tableWith(
            hosts
              .flatMap((_, index) => machine(`m${index}`, `n${index}`, { soft: 3n, hard: 5n }))
              .concat(app("a")),
          );
          const excluded: string[] = [];
          hosts.forEach((host, index) => {
            table.sampleRtt({ nodeId: `n${index}` }, host.rtt);
            fill(table, `m${index}`, host.load);
            if (host.isExcluded) excluded.push(candidate(table, `m${index}`).key);
          });
          const open = hosts.filter((host) => !host.isExcluded && host.load < 5);
          const below = open.filter((host) => host.load < 3);
          const { candidate: picked } = table.pick("a.test", excluded, 0);
          if (picked === null) return open.length === 0;
          const host = hosts[Number(picked.machineId.slice(1))]!;
          const pool = below.length > 0 ? below : open;
          const nearest = Math.min(...pool.map((one) => one.rtt));
          return pool.includes(host) && host.rtt - nearest <= Math.max(5, nearest / 10);
        },
      ),
    );
  });
});

describe("RoutingTable eligibility", () => {
  test.each([
    ["a machine that is not started", { state: "stopped" }],
    ["a service with a non-HTTP protocol", { protocol: "tcp" }],
    ["a service with a hostname as its address", { address: "example.test:80" }],
    ["a service with an out-of-range port", { address: "127.0.0.1:70000" }],
  ])("%s receives no traffic", (_claim, options) => {
    const table = tableWith([...app("a"), ...machine("m1", "n1", options)]);
    expect(pick(table)).toEqual([null, "noMachine"]);
    expect(table.explain("a.test", 0).excluded).toHaveLength(1);
  });

  test("a service is excluded while its health check fails, and returns when it passes", () => {
    const table = near2();
    feed(table, [check("m1", "web", "critical")]);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    feed(table, [check("m1", "web", "passing")]);
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("a failing machine-wide check excludes a service, but another service's check does not", () => {
    const table = near2();
    feed(table, [check("m1", "admin", "critical")]);
    expect(pick(table)).toEqual(["m1", "nearest"]);
    feed(table, [check("m1", "", "critical")]);
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });

  test("a service that switches to HTTPS becomes a new routing candidate, so its pooled connections are not reused", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1", {})]);
    const before = candidate(table, "m1");
    feed(table, machine("m1", "n1", { protocol: "https" }));
    const after = candidate(table, "m1");
    expect([before.isTls, after.isTls]).toEqual([false, true]);
    expect(after.key).not.toBe(before.key);
    expect([before, after].map((one) => table.reader.isCurrent(one))).toEqual([false, true]);
  });

  test("a service is excluded for as long as its address is one of the edge's own listeners", () => {
    const reported: string[] = [];
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")], {
      onSelf: (service, { name }) => reported.push(`${service} ${name}`),
    });
    const own = (port: number) => ({
      listeners: [{ name: "API", host: "127.0.0.1", port }],
      hostAddresses: new Set<string>(),
    });
    table.setOwn(own(8001));
    expect(pick(table)).toEqual(["m2", "nearest"]);
    expect(reported).toEqual(["m1/web@127.0.0.1:8001 API"]);
    const [excluded] = table.explain("a.test", 0).excluded;
    expect(excluded?.reason).toBe(
      '"127.0.0.1:8001" is this edge\'s own API listener and cannot be used as an upstream',
    );
    table.setOwn(own(8002));
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("a candidate's IPv6 host has no brackets", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1", { address: "[2001:db8::1]:81" })]);
    expect(candidate(table, "m1")).toMatchObject({ host: "2001:db8::1", port: 81 });
  });

  test("property: applying rows with values of any type never throws", async () => {
    const value = fc.oneof(
      fc.constant(null),
      fc.bigInt(),
      fc.double(),
      fc.string(),
      fc.uint8Array(),
    );
    const columns = ["id", "app_id", "node_id", "state", "address", "soft_limit", "status"];
    const rowChange = fc.record({
      table: fc.constantFrom("nodes", "hostnames", "machines", "services", "checks", "other"),
      key: fc.array(value, { maxLength: 3 }),
      row: fc.option(fc.dictionary(fc.constantFrom(...columns), value)),
      actorId: fc.constant(ACTOR),
      version: fc.nat(),
    });
    await fc.assert(
      fc.property(fc.array(rowChange, { maxLength: 20 }), (rows) => {
        const table = tableWith(app("a"));
        feed(table, rows);
        table.pick("a.test", [], 0);
        table.explain("a.test", 0);
      }),
    );
  });
});

describe("RoutingTable updates", () => {
  test("a deleted machine stops receiving traffic as soon as the batch is applied", () => {
    const table = near2();
    const before = candidate(table, "m1");
    feed(table, [deleted("machines", "m1")]);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    expect(table.reader.isCurrent(before)).toBe(false);
    expect(table.started(before)).toBe(false);
  });

  test("an in-flight request keeps its candidate when the machine's address changes", () => {
    const table = near2();
    const held = candidate(table, "m1");
    table.started(held);
    feed(table, machine("m1", "n1", { address: "127.0.0.1:9999" }));
    expect(held.port).toBe(8001);
    expect(candidate(table, "m1").port).toBe(9999);
    table.finished(held);
    expect(table.reader.inFlight(held)).toBe(0);
  });

  test("a failed connect excludes a machine with exponential backoff until a connect succeeds", () => {
    const table = near2();
    const first = candidate(table, "m1");
    table.connectFailed(first, 0);
    expect(pick(table, [], 999)).toEqual(["m2", "nearest"]);
    expect(pick(table, [], 1_000)).toEqual(["m1", "nearest"]);
    table.connectFailed(first, 1_000);
    expect(pick(table, [], 2_999)).toEqual(["m2", "nearest"]);
    table.connected(first, 1);
    expect(pick(table, [], 2_999)).toEqual(["m1", "nearest"]);
  });

  test("a change to a machine's rows clears its connect backoff", () => {
    const table = near2();
    table.connectFailed(candidate(table, "m1"), 0);
    feed(table, machine("m1", "n1"));
    expect(pick(table, [], 1)).toEqual(["m1", "nearest"]);
  });

  test("a machine in connect backoff is still picked as a last resort", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1")]);
    table.connectFailed(candidate(table, "m1"), 0);
    expect(pick(table, [], 1)).toEqual(["m1", "lastResort"]);
  });

  test("machines on a host that SWIM reports as down are avoided until the host is back", () => {
    const table = near2();
    table.setHostDown(actorOf("n1"), true);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    table.setHostDown(actorOf("n1"), false);
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("a pod is not avoided when the host that has published it is down", () => {
    const appId = "k8s:service:a.web.80";
    const table = tableWith([
      ...app(appId),
      hostname("a.test", appId),
      node("n1"),
      ...machine("m1", "n1", { appId, region: "ams" }),
      ...machine("m2", "n2", { appId, region: "far" }),
    ]);
    table.setHostDown(actorOf("n1"), true);
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("an RTT sample for an actor ID applies to that actor's host", () => {
    const table = near2();
    table.sampleRtt({ actorId: actorOf("n2") }, 0.2);
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });

  test("an RTT sample that arrives before its host's row is applied when the row arrives", () => {
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")]);
    table.sampleRtt({ actorId: actorOf("n1") }, 80);
    table.sampleRtt({ actorId: actorOf("n2") }, 12);
    feed(table, [node("n1"), node("n2")]);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    expect(candidate(table, "m1").rttMs).toBe(80);
  });

  test("an RTT sample that arrives during a stream reset is used after the reset", () => {
    const table = new RoutingTable({ standpoint: { region: "ams" } });
    table.apply({ kind: "reset", reason: "far behind" });
    feed(table, [
      ...app("a"),
      node("n1"),
      node("n2"),
      ...machine("m1", "n1"),
      ...machine("m2", "n2"),
    ]);
    table.sampleRtt({ actorId: actorOf("n2") }, 8);
    table.apply({ kind: "caughtUp", watermark: { databaseId: "d", dbVersion: ++dbVersion } });
    expect(pick(table)).toEqual(["m2", "nearest"]);
    expect(table.explain("a.test", 0).candidates[0]?.candidate.isMeasured).toBe(true);
  });

  test("a host that is deleted and added again has no RTT samples", () => {
    const table = tableWith([...app("a"), node("n1"), ...machine("m1", "n1")]);
    table.sampleRtt({ nodeId: "n1" }, 8);
    feed(table, [
      deleted("services", "m1", "web"),
      deleted("machines", "m1"),
      deleted("nodes", "n1"),
    ]);
    feed(table, [node("n1"), ...machine("m1", "n1")]);
    expect(table.explain("a.test", 0).candidates[0]?.candidate.isMeasured).toBe(false);
  });

  test("one slow RTT sample does not change the order, because the minimum of recent samples is used", () => {
    const table = near2();
    table.sampleRtt({ nodeId: "n1" }, 900);
    expect(pick(table)).toEqual(["m1", "nearest"]);
  });

  test("old rows keep serving after a change stream reset until all rows have been resent", () => {
    const table = near2();
    table.apply({ kind: "reset", reason: "slow reader" });
    feed(table, [...app("a"), node("n2"), ...machine("m2", "n2")]);
    expect(pick(table)).toEqual(["m1", "nearest"]);
    table.apply({ kind: "caughtUp", watermark: { databaseId: "d", dbVersion: 9 } });
    expect(pick(table)).toEqual(["m2", "nearest"]);
  });
});

test("a machine that stops during a change stream reset is excluded before all rows have been resent", () => {
  const table = near2();
  table.apply({ kind: "reset", reason: "slow reader" });
  feed(table, machine("m1", "n1", { state: "stopped" }));
  expect(pick(table)).toEqual(["m2", "nearest"]);
});

test("a machine that is not resent after a stream reset is removed", () => {
  const table = near2();
  table.apply({ kind: "reset", reason: "slow reader" });
  feed(table, [...app("a"), node("n2"), ...machine("m2", "n2")]);
  table.apply({ kind: "caughtUp", watermark: { databaseId: "d", dbVersion: 9 } });
  expect(table.machineCount).toBe(1);
  expect(pick(table)).toEqual(["m2", "nearest"]);
});

describe("RoutingTable hostnames", () => {
  test("lookup ignores case, the port and a trailing dot", () => {
    const table = near2();
    for (const host of ["A.Test", "a.test:8080", "a.test.", "A.TEST.:80"]) {
      expect(table.appOf(host)).toBe("a");
    }
  });

  test("a wildcard matches exactly one label, and an exact hostname takes priority", () => {
    const table = tableWith([hostname("*.x.test", "wild"), hostname("own.x.test", "own")]);
    expect(table.appOf("any.x.test")).toBe("wild");
    expect(table.appOf("own.x.test")).toBe("own");
    expect(table.appOf("a.b.x.test")).toBeNull();
    expect(table.appOf("x.test")).toBeNull();
  });

  test("a cached hostname lookup is invalidated when hostnames change", () => {
    const table = tableWith([
      ...app("a"),
      ...machine("m1", "n1"),
      hostname("*.x.test", "a"),
      ...machine("m2", "n1", { appId: "b" }),
    ]);
    const ask = () =>
      Array.from({ length: 4 }, () => table.pick("own.x.test", [], 0).candidate?.machineId);
    const always = (id: string | undefined) => Array.from({ length: 4 }, () => id);
    expect(ask()).toEqual(always("m1"));
    feed(table, [hostname("own.x.test", "b")]);
    expect(ask()).toEqual(always("m2"));
    feed(table, [hostname("own.x.test", "a")]);
    expect(ask()).toEqual(always("m1"));
    feed(table, [deleted("hostnames", "own.x.test"), deleted("hostnames", "*.x.test")]);
    expect(ask()).toEqual(always(undefined));
  });

  test("paging returns each hostname once while others are added and removed", () => {
    const table = tableWith(Array.from({ length: 10 }, (_, at) => hostname(`h${at}`, "a")));
    const found: string[] = [];
    let after: string | null = null;
    do {
      const page = table.hostnamePage({ after, limit: 3 });
      found.push(...page.hostnames);
      after = page.next;
      if (found.length !== 3) continue;
      feed(table, [deleted("hostnames", "h0"), deleted("hostnames", "h9"), hostname("later", "a")]);
    } while (after !== null);
    expect(found).toEqual(["h0", "h1", "h2", "h3", "h4", "h5", "h6", "h7", "h8", "later"]);
  });

  test("pick returns noApp for an unknown hostname", () => {
    expect(near2().pick("no.test", [], 0)).toEqual({
      candidate: null,
      reason: "noApp",
      isPanic: false,
    });
  });
});

describe("RoutingTable in-flight counts", () => {
  test("counter slots are reused after services are deleted, except while they have in-flight requests", () => {
    const shared = sharedTable({ servicesMax: 16 });
    const table = tableWith([...app("a"), ...machine("m9999", "n1")], { shared });
    const held = candidate(table, "m9999");
    table.started(held);
    feed(table, [deleted("machines", "m9999"), deleted("services", "m9999", "web")]);
    for (let index = 0; index < 200; index += 1) {
      const id = `m${index}`;
      feed(table, machine(id, "n1"));
      const one = candidate(table, id);
      expect(one.cell).not.toBe(0);
      fill(table, id, 1);
      expect(table.reader.inFlight(one)).toBe(1);
      table.finished(one);
      feed(table, [deleted("machines", id), deleted("services", id, "web")]);
    }
    expect(table.reader.inFlight(held)).toBe(1);
    table.finished(held);
    expect(table.reader.inFlight(held)).toBe(0);
    expect(table.stats.uncounted).toBe(0);
  });

  test("when two threads pick a machine with capacity for one request, only one request starts", () => {
    const shared = sharedTable({ readers: 2 });
    const rows = ["m1", "m2"].flatMap((id) => machine(id, `n${id}`, { soft: 1n, hard: 1n }));
    const table = tableWith([...app("a"), ...rows], { shared });
    table.sampleRtt({ nodeId: "nm1" }, 5);
    table.sampleRtt({ nodeId: "nm2" }, 50);
    const [one, other] = [table.reader, readerOf(shared)] as const;
    const picked = [one, other].map(
      (reader) => reader.pick("a.test", [], 0).candidate as Candidate,
    );
    expect(picked.map(({ machineId }) => machineId)).toEqual(["m1", "m1"]);
    expect(one.started(picked[0]!)).toBe(true);
    expect(other.started(picked[1]!)).toBe(false);
    expect(other.pick("a.test", [], 0)).toMatchObject({
      candidate: { machineId: "m2" },
      reason: "spill",
    });
    one.finished(picked[0]!);
    expect(other.started(picked[1]!)).toBe(true);
    expect(one.inFlight(picked[0]!)).toBe(1);
  });

  test("services without a slot for their in-flight request counter are reported as uncounted until enough services are deleted", () => {
    const ids = ["m1", "m2", "m3", "m4", "m5"];
    const table = tableWith([...app("a"), ...ids.flatMap((id) => machine(id, "n1"))], {
      shared: sharedTable({ servicesMax: 4 }),
    });
    expect(table.stats.uncounted).toBe(2);
    for (const id of ["m4", "m5"]) feed(table, [deleted("services", id, "web")]);
    // Changing a row makes the table rebuild the app's candidates.
    feed(table, machine("m1", "n1", { region: "fra" }));
    expect(table.stats.uncounted).toBe(0);
  });

  test("a machine keeps its in-flight count when it moves to another app and back", () => {
    const table = near2();
    table.started(candidate(table, "m1"));
    feed(table, [...app("b"), ...machine("m1", "n1", { appId: "b" })]);
    feed(table, machine("m1", "n1"));
    expect(table.reader.inFlight(candidate(table, "m1"))).toBe(1);
  });
});

describe("RoutingTable at its memory limit", () => {
  test("drops new rows, calls onFull and keeps applying removals", () => {
    const reported: { readonly bytesMax: number; readonly rows: number }[] = [];
    const shared = sharedTable({ bytesMax: 2 ** 15 });
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")], {
      shared,
      onFull: (full) => reported.push(full),
    });
    const ids = Array.from({ length: 500 }, (_, at) => `m${at + 3}`);
    for (const id of ids) feed(table, machine(id, "n1", { appId: `app-of-${id}` }));
    expect(reported[0]?.bytesMax).toBe(2 ** 15);
    expect(reported.reduce((sum, { rows }) => sum + rows, 0)).toBe(table.stats.rowsLeftOut);
    const known = table.machineCount;
    expect(known).toBeLessThan(500);
    // Removals still work in a full routing table, even with state and status strings that it has
    // not stored yet.
    feed(table, machine("m1", "n1", { state: "stopped for good" }));
    expect(pick(table)).toEqual(["m2", "nearest"]);
    feed(table, [check("m2", "web", "as good as dead")]);
    expect(pick(table)).toEqual([null, "noMachine"]);
    // Updating the edge's own listeners also works in a full table.
    const listeners = [{ name: "API", host: "127.0.0.1", port: 8003 }];
    table.setOwn({ listeners, hostAddresses: new Set(["192.0.2.1"]) });
    expect(table.pick("a.test", [], 0).candidate).toBeNull();
    // Freed memory is reused.
    feed(
      table,
      ids.slice(0, 50).flatMap((id) => [deleted("machines", id), deleted("services", id, "web")]),
    );
    const before = reported.length;
    feed(table, []);
    for (const id of ids.slice(0, 50)) feed(table, machine(id, "n1", { appId: `app-of-${id}` }));
    expect([reported.length, table.machineCount]).toEqual([before, known]);
  });

  test("keeps an app's old candidate machines, minus those that went down, until memory is available", () => {
    const reported: number[] = [];
    const shared = sharedTable({ bytesMax: 2 ** 15, readers: 2 });
    const table = tableWith([...app("a"), ...machine("m1", "n1"), ...machine("m2", "n2")], {
      shared,
      onFull: ({ rows }) => reported.push(rows),
    });
    // Suspend a reader in the middle of a pick, so that no freed memory can be reused.
    const epochs = new ReaderEpochs(shared.epochs);
    epochs.advance(1);
    for (let change = 0; change < 1_000; change += 1) {
      feed(table, [check("m1", "web", change % 2 === 0 ? "passing" : "critical")]);
    }
    expect(reported.at(-1)).toBe(0);
    expect(pick(table)).toEqual(["m2", "nearest"]);
    feed(table, [deleted("services", "m2", "web")]);
    expect(pick(table)).toEqual([null, "noMachine"]);
    epochs.advance(1);
    reported.length = 0;
    feed(table, []);
    feed(table, [check("m1", "web", "passing"), ...machine("m3", "n1")]);
    const ids = table.explain("a.test", 0).candidates.map(({ candidate }) => candidate.machineId);
    expect(ids).toEqual(["m1", "m3"]);
    expect(reported).toEqual([]);
  });
});

describe("a replacement routing table", () => {
  test("a replacement routing table inherits in-flight counts and RTTs, and becomes active once it has all rows", () => {
    const shared = sharedTable({ readers: 2 });
    const before = near2({ shared });
    const reader = readerOf(shared);
    const held = reader.pick("a.test", [], 0).candidate as Candidate;
    expect(reader.started(held)).toBe(true);
    feed(before, [...machine("m3", "n3"), deleted("machines", "m3")]);
    const plan = planOfNextBuilder(shared);
    expect(new NextTable(plan).clear()).toBe(true);
    const next = new RoutingTable({ standpoint: { region: "ams" }, shared: plan });
    next.apply({ kind: "reset", reason: "another builder" });
    const rows = ["m2", "m1"].flatMap((id) =>
      machine(id, `n${id.slice(1)}`, { soft: 2n, hard: 4n }),
    );
    feed(next, [...app("a"), node("n1"), ...rows, hostname("new.test", "a")]);
    expect(reader.routeOf("new.test")).toBe(null);
    expect(next.sizeInUse.machines).toBeGreaterThanOrEqual(2);
    next.apply({ kind: "caughtUp", watermark: { databaseId: "d", dbVersion: ++dbVersion } });
    const { candidate } = reader.pick("new.test", [], 0);
    expect(candidate).toMatchObject({ key: held.key, rttMs: 5, isMeasured: true });
    expect(reader.inFlight(candidate as Candidate)).toBe(1);
    reader.finished(held);
    expect(next.reader.inFlight(candidate as Candidate)).toBe(0);
    expect(next.sizeInUse).toEqual({ machines: 2, hostnames: 2 });
  });

  test("a replacement routing table invalidates reader caches when it reuses the buffer of an earlier table", () => {
    let plan = sharedTable({ readers: 2 });
    const reader = readerOf(plan);
    const build = (appId: string, id: string): void => {
      const table = new RoutingTable({ standpoint: { region: "ams" }, shared: plan });
      feed(table, [...app(appId), ...machine(id, "n1", { appId })]);
      table.publish();
      plan = planOfNextBuilder(plan);
      expect(new NextTable(plan).clear()).toBe(true);
    };
    const ask = () => reader.pick("a.test", [], 0).candidate?.machineId;
    build("a", "m1");
    expect([ask(), ask(), ask()]).toEqual(["m1", "m1", "m1"]);
    build("b", "m2");
    build("b", "m3");
    expect(ask()).toBe(undefined);
  });

  test("a replacement routing table does not clear its buffer while a reader is picking a machine", () => {
    const shared = sharedTable({ readers: 2 });
    near2({ shared });
    const epochs = new ReaderEpochs(shared.epochs);
    epochs.advance(1);
    const next = new NextTable(planOfNextBuilder(shared));
    expect(next.clear()).toBe(false);
    epochs.advance(1);
    expect(next.clear()).toBe(true);
  });
});

const ACTOR = "00112233-4455-6677-8899-aabbccddeeff";
let dbVersion = 0;

function sharedTable(options: Partial<SharedTableOptions>): SharedTablePlan {
  const usual = { bytesMax: 2 ** 22, servicesMax: 1_000, hostsMax: 100, readers: 1 };
  return allocateSharedTable({ ...usual, salt: [1, 2], ...options });
}

/** Creates a reader with another thread's index. */
function readerOf(plan: SharedTablePlan): TableReader {
  return attachReader(planOfReader(plan, 1));
}

function pick(
  table: RoutingTable,
  excluded: readonly string[] = [],
  nowMs = 0,
): [string | null, string] {
  const result = table.pick("a.test", excluded, nowMs);
  return [result.candidate?.machineId ?? null, result.reason];
}

function candidate(table: RoutingTable, machineId: string): Candidate {
  const found = table
    .explain("a.test", 0)
    .candidates.find((view) => view.candidate.machineId === machineId);
  if (!found) throw new Error(`${machineId} is not a candidate`);
  return found.candidate;
}

function fill(table: RoutingTable, machineId: string, requests: number): void {
  const one = candidate(table, machineId);
  for (let index = 0; index < requests; index++) table.started(one);
}

function near2(options: Partial<RoutingTableOptions> = {}): RoutingTable {
  const table = tableWith(
    [
      ...app("a"),
      node("n1"),
      node("n2"),
      ...machine("m1", "n1", { soft: 2n, hard: 4n }),
      ...machine("m2", "n2", { soft: 2n, hard: 4n }),
    ],
    options,
  );
  table.sampleRtt({ nodeId: "n1" }, 5);
  table.sampleRtt({ nodeId: "n2" }, 50);
  return table;
}

function tableWith(
  rows: readonly RowChange[],
  options: Partial<RoutingTableOptions> = {},
): RoutingTable {
  const table = new RoutingTable({ standpoint: { region: "ams" }, ...options });
  feed(table, rows);
  return table;
}

function feed(table: RoutingTable, rows: readonly RowChange[]): void {
  const watermark = { databaseId: "d", dbVersion: ++dbVersion };
  const event: ChangeStreamEvent = { kind: "rows", rows, watermark };
  table.apply(event);
}

function change(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: ACTOR, version: 1 };
}

function deleted(table: string, ...key: string[]): RowChange {
  return change(table, key, null);
}

function hostname(name: string, appId: string): RowChange {
  return change("hostnames", [name], { hostname: name, app_id: appId });
}

function app(id: string): RowChange[] {
  return [change("apps", [id], { id }), hostname(`${id}.test`, id)];
}

function actorOf(nodeId: string): string {
  return `${nodeId}-actor`;
}

function node(id: string, place: { latitude?: number; longitude?: number } = {}): RowChange {
  const row = { id, actor_id: actorOf(id), latitude: null, longitude: null, ...place };
  return change("nodes", [id], row);
}

function machine(
  id: string,
  nodeId: string,
  options: {
    appId?: string;
    region?: string;
    state?: string;
    protocol?: string;
    address?: string;
    soft?: bigint;
    hard?: bigint;
  } = {},
): RowChange[] {
  const port = 8000 + Number(id.slice(1));
  return [
    change("machines", [id], {
      id,
      app_id: options.appId ?? "a",
      node_id: nodeId,
      region: options.region ?? "x",
      state: options.state ?? "started",
    }),
    change("services", [id, "web"], {
      machine_id: id,
      name: "web",
      protocol: options.protocol ?? "http",
      address: options.address ?? `127.0.0.1:${port}`,
      soft_limit: options.soft ?? 10n,
      hard_limit: options.hard ?? 20n,
    }),
  ];
}

function check(machineId: string, service: string, status: string): RowChange {
  return change("checks", [machineId, service, "up"], {
    machine_id: machineId,
    service,
    name: "up",
    status,
  });
}
