/** Counts the hostnames that the order schedule visits, which must not grow with those that only wait. */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { OrderSchedule } from "./core/order-schedule.ts";
import type { HostnameFacts } from "./core/types.ts";
import { DAY, failure, MINUTE } from "./fleet-fixture.ts";

test.each([100, 2_000])(
  "among %d hostnames with certificates, a poll visits only the one that has changed",
  (count) => {
    const edge = new CountingEdge();
    for (let at = 0; at < count; at++) edge.update(`${at}.test`, ISSUED);
    edge.settle();
    expect(edge.poll()).toEqual({ visited: [], tasks: [] });
    edge.update("7.test", { ...ISSUED, renewalRequestedAtMs: 1 });
    expect(edge.poll()).toEqual({ visited: ["7.test"], tasks: ["check-dns"] });
  },
);

test("hostnames that an outage of the CA blocks are counted, but not visited until it may have ended", () => {
  const edge = new CountingEdge();
  edge.update("first.test", {});
  edge.poll();
  edge.schedule.dnsChecked("first.test", null, 0);
  edge.poll();
  const task = { kind: "order", hostname: "first.test", ca: 0, failedValidations: 0 } as const;
  const order = { ...task, mayReplace: true, edge: "edge", atMs: 0 };
  const outage = failure(order, { scope: "ca", isOutage: true, retryAfterMs: MINUTE });
  edge.schedule.orderFinished("first.test", 0, outage, 0);
  for (let at = 1; at < 1_000; at++) edge.update(`${at}.test`, {});
  edge.settle();
  expect(edge.poll(MINUTE - 1).visited).toEqual([]);
  expect(edge.schedule.countFailing()).toEqual({ platform: 1_000, hostname: 0, app_limit: 0 });
  expect(edge.poll(MINUTE).tasks).toContain("check-dns");
});

test("a step of the wall clock makes a sleeping hostname due immediately", () => {
  const edge = new CountingEdge();
  edge.update("shop.test", ISSUED);
  edge.settle();
  expect(edge.poll(11 * MINUTE).tasks).toEqual([]);
  expect(edge.poll(11 * MINUTE, 80 * DAY).tasks).toEqual(["check-dns"]);
});

const ISSUED: Partial<HostnameFacts> = {
  certificate: { at: 0, notBeforeMs: 0, notAfterMs: 90 * DAY },
  status: { state: "active", reason: "", at: 0 },
};

class CountingEdge {
  readonly schedule = new OrderSchedule({
    self: "edge",
    caCount: 1,
    retryMs: MINUTE,
    takeoverMs: 20_000,
    ordersMax: 16,
    appOrdersMax: 100,
    prng: createPrng(1),
  });
  readonly #visited = new Set<string>();

  update(hostname: string, fields: Partial<HostnameFacts>): void {
    const blank = { certificate: null, status: null, renewalRequestedAtMs: null };
    const facts = { hostname, app: hostname, isManaged: true, ...blank, ...fields };
    const get = (target: HostnameFacts, key: keyof HostnameFacts): unknown => {
      this.#visited.add(hostname);
      return target[key];
    };
    this.schedule.update(new Proxy(facts, { get }), 0, 0);
  }

  /** Polls until no hostname has work, and responds to the requests for renewal information. */
  settle(): void {
    while (this.schedule.dueMs === 0) {
      for (const { kind, hostname } of this.schedule.poll(0, 0))
        if (kind === "fetch-renewal-info") this.schedule.renewalInfoFetched(hostname, null, 0);
    }
  }

  poll(nowMs = 0, wallMs = nowMs): { visited: string[]; tasks: string[] } {
    this.#visited.clear();
    const tasks = this.schedule.poll(nowMs, wallMs).map(({ kind }) => kind);
    this.schedule.countFailing();
    return { visited: [...this.#visited], tasks };
  }
}
