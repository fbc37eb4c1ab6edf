/** Tests that real connections recover after packet loss and outages. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import {
  allModes,
  createTestCertificates,
  HAS_QUICHE,
  TLS_BACKENDS,
  type Endpoint,
  openEndpoint,
} from "./transport-fixture.ts";

const certificates = await createTestCertificates();

test
  .runIf(HAS_QUICHE)
  .concurrent(
    "a quiche connection is replaced when loss has inflated its round-trip estimate",
    async () => {
      await using left = await openEndpoint({
        certificates,
        faults: { dropRate: 0.1 },
        random: everyFourth(),
      });
      await using right = await openEndpoint({ certificates, faults: { delayMs: () => 40 } });
      using _ = sendSteadily(left, right);
      const isReplaced = (): boolean =>
        left.events.edges.some(({ reason }) => reason.includes("inflated"));
      await until("the connection is replaced", isReplaced);
      const before = right.events.datagrams.length;
      await until("datagrams arrive again", () => right.events.datagrams.length > before + 10);
    },
  );

test
  .runIf(HAS_QUICHE)
  .concurrent(
    "the server closes a connection if only its own RTT estimate is inflated",
    async () => {
      const faults = { dropRate: 0 };
      await using left = await openEndpoint({ certificates, faults: { delayMs: () => 40 } });
      await using right = await openEndpoint({ certificates, faults, random: everyFourth() });
      // The server sends data only on bidirectional streams, and closes only when none is open.
      const stream = await left.transport.openBi(right.transport.local);
      stream.onFrame(() => undefined);
      await stream.send(Buffer.of(0));
      stream.finish();
      await right.events.until(() => right.events.streams.length === 1);
      const served = right.events.streams[0]!;
      served.onFrame(() => undefined);
      for (let frame = 0; frame < 300; frame += 1) {
        faults.dropRate = frame < 250 ? 0.1 : 0;
        await served.send(Buffer.of(0));
        await sleep(20);
      }
      served.finish();
      await left.events.until(() => left.events.edges.length === 2);
      expect(left.events.edges[1]?.reason).toMatch(/closed by peer side.*inflated/);
    },
  );

test.concurrent.each(TLS_BACKENDS.filter((name) => name !== "quiche"))(
  "a connection on %s keeps delivering datagrams while every fourth packet is lost",
  async (backend) => {
    const faults = { dropRate: 0.1 };
    await using left = await openEndpoint({ certificates, backend, faults, random: everyFourth() });
    await using right = await openEndpoint({
      certificates,
      backend,
      faults: { delayMs: () => 40 },
    });
    using _ = sendSteadily(left, right);
    await right.events.until(() => right.events.datagrams.length > 200);
    expect(left.transport.stats.packetsLostOnPurpose).toBeGreaterThan(0);
  },
);

test.concurrent.each(allModes(certificates))(
  "a connection without acknowledgements is replaced before its idle timeout, %s",
  async (_name, mode) => {
    const faults = { dropRate: 0 };
    await using left = await openEndpoint({ ...mode, faults });
    await using right = await openEndpoint(mode);
    using _ = sendSteadily(left, right);
    await right.events.until(() => right.events.datagrams.length > 0);
    faults.dropRate = 1;
    await left.events.until(() => left.events.edges.length === 2);
    expect(left.events.edges[1]?.reason).toBe("no acknowledgement within 5000 ms");
    faults.dropRate = 0;
    await left.events.until(() => left.events.edges.at(-1)?.state === "up");
  },
);

function sendSteadily(from: Endpoint, to: Endpoint): Disposable {
  return setInterval(() => from.transport.sendDatagram(to.transport.local, Buffer.of(0)), 20);
}

/** Returns a replacement for `Math.random` that makes a low drop rate drop every fourth packet. */
function everyFourth(): () => number {
  let turn = 0;
  return () => (++turn % 4) / 4;
}
