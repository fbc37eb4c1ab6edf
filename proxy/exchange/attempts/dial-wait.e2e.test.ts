/** Tests the timeouts of a request whose relay connection waits behind other handshakes. */
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "vitest";
import { untilTrue } from "../../../tests/support/request-fixture.ts";
import { TestStack } from "../../testing/test-stack.ts";
import type { HostDial } from "../../upstream/host-dialer.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("a request that waits too long to dial gets PROXY_OVERLOAD, and no machine is blamed", async () => {
  const { proxy, client, dials } = await sendRequest(600);
  expect((await client.response()).headers.get("patina-error")).toBe("PROXY_OVERLOAD");
  await proxy.idle();
  expect(dials).toHaveLength(1);
  expect([proxy.connectFailures, proxy.evidence]).toEqual([[], ["none"]]);
});

test("the connect timeout starts only when the wait has ended", async () => {
  const { proxy, dials } = await sendRequest(3_600_000);
  await untilTrue(() => dials.length === 1);
  await sleep(500);
  expect([proxy.finished, proxy.connectFailures]).toEqual([[], []]);
  Object.assign(dials[0]!, { isWaiting: false }).onWaitEnded();
  await untilTrue(() => dials.length === 2);
  expect(proxy.connectFailures).toEqual([{ machineId: "m0", code: "ETIMEDOUT" }]);
});

async function sendRequest(connectTotalMs: number) {
  const dials: HostDial[] = [];
  const proxy = await stack.proxy({
    ports: [await stack.deadPort(), await stack.deadPort()],
    times: { connectMs: 50, connectTotalMs },
    hosts: {
      probeSession: () => null,
      firstHopOf: (upstream) => upstream,
      dial: (_upstream, _options, events) =>
        void dials.push(Object.assign(events, { isWaiting: true })),
    },
  });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  return { proxy, client, dials };
}
