import { expect, onTestFinished, test, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import type { Upstream } from "../upstream/types.ts";
import { FailingBackends } from "./failing-backends.ts";

function backendAt(port: number, more: Partial<Upstream> = {}): Upstream {
  return {
    key: `k${port}`,
    host: "10.0.0.1",
    port,
    appId: "shop",
    nodeId: "w",
    ...more,
  } as Upstream;
}

function watchBackends() {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const host = new ConditionsFixture();
  const state = { isInService: true, isUnreachable: true, code: "ECONNREFUSED" as string | null };
  const probe = vi.fn<() => Promise<string | null>>(() => Promise.resolve(state.code));
  const onReachable = vi.fn<(backend: Upstream) => void>();
  const backends = new FailingBackends({
    log: host.log,
    nowMs: () => performance.now(),
    isInService: () => state.isInService,
    isUnreachable: () => state.isUnreachable,
    probe,
    onReachable,
  });
  onTestFinished(() => backends.stop());
  const messagesAfter = async (ms: number) => {
    await vi.advanceTimersByTimeAsync(ms);
    return host.messages();
  };
  return { backends, state, probe, onReachable, messagesAfter };
}

test.each([
  ["accepts a probe", { code: null }],
  ["accepts a request's connection", { isUnreachable: false }],
  ["leaves service", { isInService: false }],
  ["is behind a relay that fails", { code: "RELAY_UNREACHABLE" }],
])("a dead backend is listed until it %s, and then leaves no timer", async (_name, change) => {
  const { backends, state, messagesAfter } = watchBackends();
  backends.connectFailed(backendAt(81), "ECONNREFUSED");
  expect(await messagesAfter(600_000)).toEqual([
    "the app shop has lost a backend: 10.0.0.1:81 on w does not accept connections (ECONNREFUSED)",
  ]);
  Object.assign(state, change);
  expect([await messagesAfter(2_000), vi.getTimerCount()]).toEqual([[], 0]);
});

test("a failure that a probe does not confirm is never listed", async () => {
  const { backends, state, messagesAfter } = watchBackends();
  state.code = null;
  backends.connectFailed(backendAt(81), "ETIMEDOUT");
  expect([await messagesAfter(0), await messagesAfter(2_000)]).toEqual([[], []]);
});

test("failures of a gateway or a relay are not tracked", () => {
  const { backends } = watchBackends();
  backends.connectFailed(backendAt(81, { isGateway: true }), "ECONNREFUSED");
  backends.connectFailed(backendAt(82), "RELAY_NO_SESSION");
  expect(vi.getTimerCount()).toBe(0);
});

test("a backend whose handshakes fail is listed although it accepts probes", async () => {
  const { backends, state, messagesAfter } = watchBackends();
  state.code = null;
  backends.connectFailed(backendAt(443, { isTls: true }), "CERT_HAS_EXPIRED");
  expect(await messagesAfter(30_000)).toEqual([expect.stringContaining("(CERT_HAS_EXPIRED)")]);
  expect(await messagesAfter(32_000)).toEqual([]);
});

test("an ejected backend is listed without probes, until its ejection is not repeated", async () => {
  const { backends, state, probe, messagesAfter } = watchBackends();
  state.isUnreachable = false;
  backends.ejected(backendAt(81), 10_000);
  expect(await messagesAfter(14_000)).toEqual([expect.stringContaining("81 on w was ejected")]);
  expect(await messagesAfter(8_000)).toEqual([]);
  expect(probe).not.toHaveBeenCalled();
});

test("thousands of dead backends cause a limited number of probes, which reach them in turn", async () => {
  const { backends, probe, messagesAfter } = watchBackends();
  for (let port = 1; port <= 5_000; port++) backends.connectFailed(backendAt(port), "ECONNREFUSED");
  await messagesAfter(2_000);
  expect(probe).toHaveBeenCalledTimes(20);
  expect(await messagesAfter(60_000)).toEqual([expect.stringContaining("lost 500 backends")]);
});

test("a probe clears the failed connects of a backend that was dead, but not of one that only timed out", async () => {
  const { backends, state, onReachable, messagesAfter } = watchBackends();
  backends.connectFailed(backendAt(81), "ECONNREFUSED");
  await messagesAfter(10_000);
  expect(onReachable).not.toHaveBeenCalled();
  state.code = null;
  backends.connectFailed(backendAt(82), "ETIMEDOUT");
  await messagesAfter(2_000);
  expect(onReachable.mock.calls).toEqual([[backendAt(81)]]);
});
