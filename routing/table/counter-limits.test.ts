/** Tests each 32-bit counter in the routing table's shared memory from just below its limit. */
import { describe, expect, test } from "vitest";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, rowOf, rowsEvent, settingsRow } from "../rows-fixture.ts";
import { CellAllocator, takesTraffic } from "./cells/cell-allocator.ts";
import { HealthCells } from "./cells/health-cells.ts";
import { HostCells } from "./cells/host-cells.ts";
import { ServiceCells } from "./cells/service-cells.ts";
import { ReaderEpochs } from "./memory/reader-epochs.ts";
import { activate, activeBufferIndex, ROOT } from "./memory/table-memory.ts";
import { planOf } from "./large-apps-fixture.ts";
import { attachReader } from "./shared-table.ts";

const INT32_MAX = 2 ** 31 - 1;
/** Values from which a counter soon turns negative, or reaches zero again. */
const NEAR_LIMITS = [INT32_MAX - 7, -8];

describe("a host's RTT samples", () => {
  /** Saves the slots of two hosts that are 5 ms and 30 ms away, and loads them after `damage`. */
  function restored(damage: (words: Int32Array, floats: Float32Array) => void) {
    const before = new HostCells(HostCells.allocate(3));
    before.last = 2;
    for (let sample = 0; sample < 20; sample++) {
      before.sample(1, 5);
      before.sample(2, 30);
    }
    const saved = before.copy();
    const second = saved.subarray((saved.length / 3) * 2);
    damage(second, new Float32Array(second.buffer, second.byteOffset));
    const hosts = new HostCells(HostCells.allocate(3));
    hosts.adopt(saved);
    const slotOf = (host: number) =>
      hosts.copy().subarray(host * second.length, (host + 1) * second.length);
    return { hosts, slotOf };
  }

  test.each([
    ["just below the limit", INT32_MAX - 2, 30],
    ["negative", -(2 ** 31) + 3, Infinity],
    ["overwritten by a sample", 0x41f0_0000, Infinity],
  ])("give the right distance if the saved count is %s", (_case, count, distance) => {
    const { hosts, slotOf } = restored((words, floats) => {
      words[2] = count;
      floats[1] = distance;
    });
    const neighbor = slotOf(1);
    expect(hosts.distance(2)).toBe(30);
    for (let sample = 0; sample < 19; sample++) hosts.sample(2, 60);
    expect(hosts.distance(2)).toBe(30);
    hosts.sample(2, 60);
    expect(hosts.distance(2)).toBe(60);
    expect(slotOf(1)).toEqual(neighbor);
  });

  test("have a count that stays below two windows", () => {
    const { hosts, slotOf } = restored(() => undefined);
    for (let sample = 0; sample < 1_000; sample++) hosts.sample(2, 30);
    expect(slotOf(2)[2]).toBeLessThan(40);
  });
});

test("a service keeps its longest backoff however many connects have failed", () => {
  const plan = ServiceCells.allocate(2);
  const cells = new ServiceCells(plan);
  new Int32Array(plan.failures)[1] = INT32_MAX - 1;
  for (let nowMs = 0; nowMs < 400_000; nowMs += 100_000) {
    cells.failed(1, nowMs);
    expect([29_999, 30_000].map((ms) => cells.isAvoided(1, nowMs + ms))).toEqual([true, false]);
  }
});

test.each(NEAR_LIMITS)(
  "a slot version that wraps around from %d admits only current requests",
  (start) => {
    const plan = ServiceCells.allocate(2);
    const [cells, allocator] = [new ServiceCells(plan), new CellAllocator(plan)];
    const health = new HealthCells(HealthCells.allocate(2));
    const cell = allocator.allocate(() => expect.fail("there is no previous table"));
    cells.cells[cell * 2 + 1] = start;
    for (let round = 0; round < 4; round++) {
      const service = { cell, generation: allocator.admit(cell), key: "" };
      expect(takesTraffic(service.generation)).toBe(true);
      expect(health.weight(cell, service.generation, 0)).toBe(1);
      health.setEjection(health.need(service), { untilMs: 10, slowStartMs: 0, count: 1 });
      expect(health.weight(cell, service.generation, 0)).toBe(0);
      expect(cells.start(service, 5)).toBe(true);
      cells.finish(service);
      allocator.stop(cell);
      expect(cells.start(service, 5)).toBe(false);
    }
  },
);

test.each(NEAR_LIMITS)("a reader's epoch that wraps around from %d shows each read", (start) => {
  const buffer = ReaderEpochs.allocate(1);
  new Int32Array(buffer)[0] = start;
  const epochs = new ReaderEpochs(buffer);
  for (let read = 0; read < 8; read++) {
    epochs.advance(0);
    const reading = epochs.reading();
    expect(epochs.haveEnded(reading)).toBe(false);
    epochs.advance(0);
    expect(epochs.haveEnded(reading)).toBe(true);
  }
});

test.each(NEAR_LIMITS)("the active table's number changes with each switch from %d", (start) => {
  const active = Int32Array.of(start);
  for (const place of [1, 1, 0, 0, 1, 0, 1, 1]) {
    const before = active[0];
    activate(active, place);
    expect(active[0]).not.toBe(before);
    expect(activeBufferIndex(active[0]!)).toBe(place);
  }
});

test.each(NEAR_LIMITS)(
  "readers see each change of settings and hostnames from the serial %d",
  (start) => {
    const plan = planOf();
    const table = new RoutingTable({ standpoint: { region: "ams" }, shared: plan });
    const reader = attachReader(plan);
    for (const at of [ROOT.settingsSerial, ROOT.hostnamesChanged])
      new Int32Array(plan.memory)[at] = start;
    for (let round = 0; round < 12; round++) {
      table.apply(rowsEvent([hostnameRow(), settingsRow({ round })]));
      expect(reader.settingsOf("a.test")?.column).toBe(JSON.stringify({ round }));
      table.apply(rowsEvent([rowOf("hostnames", ["a.test"], null)]));
      expect(reader.settingsOf("a.test")).toBeNull();
    }
  },
);
