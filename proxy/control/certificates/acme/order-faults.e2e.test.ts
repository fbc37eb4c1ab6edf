/** Injects each kind of temporary failure at every request of an order, in front of Pebble. */
import { Resolver } from "node:dns/promises";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { PatinaError } from "#base/errors.ts";
import { needs } from "#tests/support/peer-tests.ts";
import { type Fault, type FaultProxy, startFaultProxy, STEPS } from "./fault-proxy-fixture.ts";
import { useIssuers } from "./issuer-fixture.ts";
import { type Pebble, startPebble } from "./pebble-fixture.ts";

const { ports, issuerWith } = useIssuers();

function problem(status: number, type: string, detail: string, headers = {}): Fault {
  const body = JSON.stringify({ type: `urn:ietf:params:acme:error:${type}`, detail });
  return (response) => response.writeHead(status, headers).end(body);
}

const reset: Fault = (response) => response.destroy();

const FAULTS: Readonly<Record<string, Fault>> = {
  "a reset": reset,
  "a lost response": (response, forward) => forward().then(() => response.destroy()),
  "a truncated response": async (response, forward) => {
    const body = await forward();
    response.end(body.subarray(0, Math.floor(body.length * 0.9)));
  },
  "a maintenance page with status 200": (response) => response.end("<html>"),
  "a gateway's 502": (response) => response.writeHead(502).end("<html>"),
  "a gateway's 429": (response) => response.writeHead(429).end("<html>"),
  "a lagging replica's 404": problem(404, "malformed", "No order for ID 7"),
  "an internal error": problem(500, "serverInternal", "Error", { "retry-after": "60" }),
  "a busy CA": problem(503, "rateLimited", "Service busy; retry later.", { "retry-after": "1" }),
};

function countsOf({ accepted }: FaultProxy) {
  const count = (step: string) => accepted.filter((one) => one === step).length;
  return { orders: count("new order"), certificates: count("finalize") };
}

describe("with Pebble", needs("pebble"), () => {
  let pebble: Pebble;
  beforeAll(async () => void (pebble = await startPebble(ports)));
  afterAll(() => pebble.stop());

  /** Orders once for each step, and fails that step `times` times or until the attempt has failed. */
  async function orderWithFault(fault: Fault, times: number, keys = {}): Promise<void> {
    const orders = STEPS.map(async (failing, index) => {
      const proxy = await startFaultProxy(pebble);
      const { order, leafOf } = issuerWith({ ...proxy.config, retry_ms: 3_000, ...keys });
      const hostname = `step-${index}.test`;
      let [faults, lostOrders] = [0, 0];
      proxy.faultAt = (step) => {
        if (step !== failing || faults >= times) return null;
        faults += 1;
        return (response, forward) =>
          fault(response, async () => {
            const before = countsOf(proxy).orders;
            const body = await forward();
            // Without the response, no client can know the URL of a new order.
            lostOrders += countsOf(proxy).orders - before;
            return body;
          });
      };
      let result = await order(hostname);
      proxy.faultAt = () => null;
      if (result.kind === "failed") {
        expect(result, failing).toMatchObject({ isOutage: true });
        result = await order(hostname);
      }
      expect({ result, hasFailed: faults > 0, ...countsOf(proxy) }, failing).toEqual({
        result: { kind: "issued" },
        hasFailed: true,
        orders: 1 + lostOrders,
        certificates: 1,
      });
      expect((await leafOf(hostname)).checkHost(hostname)).toBe(hostname);
    });
    await Promise.all(orders);
  }

  test.each(Object.entries(FAULTS))("an order survives %s at any request", (_, fault) =>
    orderWithFault(fault, 1),
  );

  test.each(Object.entries(FAULTS))(
    "after an attempt has failed with %s at any request, the next one resumes the order",
    (_, fault) => orderWithFault(fault, Infinity),
  );

  test("an order survives a timeout at any request", () =>
    orderWithFault(() => undefined, 1, { timeout_ms: 4_000 }));

  test("a single reset is retried within the attempt, and logs no warning", async () => {
    const proxy = await startFaultProxy(pebble);
    const { order, logged } = issuerWith(proxy.config);
    const faults = [reset];
    proxy.faultAt = (step) => (step === "certificate" ? (faults.pop() ?? null) : null);
    expect([await order("brief.test"), faults]).toEqual([{ kind: "issued" }, []]);
    expect(logged.join()).not.toContain('"warn"');
  });

  test("the TXT record stays while an outage interrupts the validation, and is removed afterwards", async () => {
    const proxy = await startFaultProxy(pebble);
    const { order } = issuerWith(proxy.config);
    const resolver = new Resolver();
    resolver.setServers(pebble.config["dns_servers"] as string[]);
    const records = () => resolver.resolveTxt("_acme-challenge.dns.test");
    proxy.faultAt = () => (proxy.accepted.includes("challenge") ? reset : null);
    expect(await order("*.dns.test")).toMatchObject({ order: "resumable" });
    expect(await records()).toHaveLength(1);
    proxy.faultAt = () => null;
    expect(await order("*.dns.test")).toEqual({ kind: "issued" });
    await expect(records()).rejects.toThrow("ENODATA");
  });

  test("a certificate that could not be stored is stored later, without any request to the CA", async () => {
    const proxy = await startFaultProxy(pebble);
    const { order, store } = issuerWith(proxy.config);
    const put = store.putCertificate.bind(store);
    store.putCertificate = () => Promise.reject(new PatinaError("INTERNAL", "the disk is full"));
    expect(await order("full.test")).toMatchObject({ isOutage: true, order: "resumable" });
    store.putCertificate = put;
    proxy.faultAt = () => reset;
    expect(await order("full.test")).toEqual({ kind: "issued" });
  });

  test("an order that stays missing is replaced by a new one", async () => {
    const proxy = await startFaultProxy(pebble);
    const { order } = issuerWith({ ...proxy.config, retry_ms: 1 });
    proxy.faultAt = (step) => (step === "certificate" ? problem(404, "malformed", "gone") : null);
    await expect
      .poll(() => order("gone.test"), { timeout: 30_000 })
      .toMatchObject({ order: "spent" });
    proxy.faultAt = () => null;
    expect(await order("gone.test")).toEqual({ kind: "issued" });
    expect(countsOf(proxy).orders).toBe(2);
  });

  test("an internal error during a renewal does not drop the name of the replaced certificate", async () => {
    const proxy = await startFaultProxy(pebble);
    const { order, store } = issuerWith(proxy.config);
    await order("renewed.test");
    const first = await store.get("renewed.test");
    const faults = [problem(500, "serverInternal", "Error creating new order")];
    proxy.faultAt = (step) => (step === "new order" ? (faults.pop() ?? null) : null);
    expect(await order("renewed.test")).toEqual({ kind: "issued" });
    store.get = () => Promise.resolve(first);
    expect(await order("renewed.test")).toEqual({ kind: "already-replaced" });
  });
});
