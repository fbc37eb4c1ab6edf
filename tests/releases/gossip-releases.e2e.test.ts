/** Tests the ngtcp2 backend against the transport of the previous release, which uses quiche. */
import { rmSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { encodeDirectMessage } from "#replica/core/wire/direct-message.ts";
import type { QuicTransport } from "#replica/driver/quic/quic-transport.ts";
import {
  createTestCertificates,
  HAS_QUICHE,
  openEndpoint,
  RecordedEvents,
  type Endpoint,
} from "#replica/driver/quic/transport-fixture.ts";
import { Cluster } from "../support/cluster-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { until } from "../support/request-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";

const ACTOR = "0190a2b1-6a2e-7c31-9c6b-0123456789ab";
const certificates = await createTestCertificates({ actorId: ACTOR });

test.runIf(HAS_QUICHE)(
  "ngtcp2 and the transport of the previous release exchange datagrams and streams in both directions",
  async ({ skip }) => {
    await using earlier = await openEarlierEndpoint(await extract(skip));
    await using current = await openEndpoint({ certificates, backend: "ngtcp2" });
    const frame = Buffer.alloc(2_000_000, 7);
    for (const [from, to] of [
      [current, earlier],
      [earlier, current],
    ] as const) {
      const target = to.transport.local;
      to.events.onBiStream((served) =>
        served.onFrame((one) => (one === null ? served.finish() : served.send(one))),
      );
      const stream = await from.transport.openBi(target);
      const echo = new Promise<Uint8Array | null>((resolve) => stream.onFrame(resolve));
      await stream.send(frame);
      expect(frame.equals((await echo) ?? Buffer.alloc(0))).toBe(true);
      expect(await from.transport.sendUni(target, [Buffer.of(1)])).toBe(true);
      from.transport.sendDatagram(target, Buffer.of(0));
      await to.events.until(() => to.events.datagrams.length + to.events.unis.length === 2);
      expect(to.events.datagrams[0]?.actorId).toBe(ACTOR);
    }
    const direct = { sender: ACTOR, target: ACTOR, topic: "load", payload: Buffer.of(1) };
    current.transport.sendDatagram(earlier.transport.local, encodeDirectMessage(direct));
    current.transport.sendDatagram(earlier.transport.local, Buffer.of(0, 0));
    await earlier.events.until(() => earlier.events.datagrams.at(-1)?.bytes.length === 2);
    expect(earlier.events.datagrams.length).toBe(3);
  },
);

// Runs only in the full suite, because the other tests of this directory also replicate with that release.
test.runIf(HAS_QUICHE && IS_FULL)(
  "a host on ngtcp2 and a host of the previous release replicate in both directions",
  async ({ skip }) => {
    const code = await extract(skip);
    const config = { gossip: { quic_backend: "ngtcp2" } };
    const cluster = await Cluster.create([
      { name: "earlier", kind: "worker", code, env: { NODE_COMPILE_CACHE: join(code, "cache") } },
      { name: "current", kind: "worker", bootstrap: ["earlier"], config },
    ]);
    onTestFinished(() => cluster.close());
    await cluster.start("earlier", "current");
    const hosts = [cluster.host("earlier"), cluster.host("current")];
    for (const host of hosts)
      await host.put(`/v1/hostnames/${host.options.name}.test`, { app: "one" });
    for (const host of hosts) {
      await until(`${host.options.name} has both hostnames`, async () => {
        const { text } = await host.api("POST", "/v1/queries", "SELECT count(*) FROM hostnames");
        return text.includes("[2]");
      });
    }
    expect(await cluster.host("current").status()).toMatchObject({ quic: "ngtcp2" });
  },
);

async function extract(skip: (reason: string) => never): Promise<string> {
  const code = await earlierTree(PREVIOUS_RELEASE);
  if (!code.ok) return skip(code.error);
  onTestFinished(() => rmSync(code.value, { recursive: true, force: true }));
  return code.value;
}

async function openEarlierEndpoint(code: string): Promise<Endpoint> {
  // Vitest's own loader would resolve `#base` to the current tree.
  const earlier = createRequire(join(code, "package.json"))(
    "./replica/driver/quic/quic-transport.ts",
  ) as { QuicTransport: typeof QuicTransport };
  const events = new RecordedEvents();
  const transport = await earlier.QuicTransport.open(
    { local: "127.0.0.1:0", certificates },
    events,
  );
  return { transport, events, [Symbol.asyncDispose]: () => transport.close() };
}
