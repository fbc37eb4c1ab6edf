import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaInput, ReplicaOutput } from "../core/replica-messages.ts";
import { RingTable } from "../core/ring-table.ts";
import { placeholderActor } from "../core/swim/actor.ts";
import { decodePacket, encodePacket } from "../core/swim/codec.ts";
import type { Transport } from "../types.ts";
import { ReplicaDriver, type ReplicaDriverOptions } from "./replica-driver.ts";

const SENDER = "00112233-4455-6677-8899-aabbccddeeff";
const OTHER = "ffeeddcc-bbaa-9988-7766-554433221100";
const OWN = { ...placeholderActor("10.0.0.2:4001"), id: "11111111-2222-4333-8444-555555555555" };

test("a SWIM packet whose sender does not match the certificate is dropped and counted", () => {
  const { driver, heard } = createDriver();
  const bytes = announcementOf(SENDER);
  driver.transportEvents.datagram(bytes, "10.0.0.1:4001", OTHER);
  expect([heard.length, driver.stats.badPackets]).toEqual([0, 1]);
  driver.transportEvents.datagram(bytes, "10.0.0.1:4001", SENDER);
  // Without `verify_actor`, the transport supplies no actor ID to compare.
  driver.transportEvents.datagram(bytes, "10.0.0.1:4001");
  expect([heard.length, driver.stats.badPackets]).toEqual([2, 1]);
});

test("a peer with our actor ID is logged once and sent an announcement so that it notices too", () => {
  const { driver, errors, sent } = createDriver();
  for (let times = 0; times < 5; times += 1) {
    driver.transportEvents.datagram(announcementOf(OWN.id), "10.0.0.1:4001");
  }
  expect(errors).toMatchObject([
    {
      event: "identity-conflict",
      actorId: OWN.id,
      ownAddress: "10.0.0.2:4001",
      address: "10.0.0.1:4001",
    },
  ]);
  expect(sent.map(({ target }) => target)).toEqual(["10.0.0.1:4001"]);
  expect(decodePacket(sent[0]?.bytes ?? Buffer.alloc(0))).toMatchObject({
    value: { source: { id: OWN.id, addr: OWN.addr }, message: { kind: "announce" } },
  });
});

test("the ack of a ping lowers an RTT that the transport has overestimated", () => {
  const peer = { ...placeholderActor("10.0.0.1:4001"), id: SENDER };
  const shared = { sourceIncarnation: 0, members: null };
  const packet = {
    ...shared,
    source: OWN,
    target: peer,
    message: { kind: "ping", probe: 7 },
  } as const;
  const { driver, rings, rtts } = createDriver([{ kind: "sendPacket", target: peer.addr, packet }]);
  rings.sample(peer.addr, 600_000);
  // Any input makes the driver send the ping that the stub core has queued.
  driver.run({ kind: "reconnected", address: peer.addr });
  const ack = { ...shared, source: peer, target: OWN, message: { kind: "ack", probe: 7 } } as const;
  driver.transportEvents.datagram(encodePacket(ack), peer.addr, SENDER);
  expect(rtts).toHaveLength(1);
  expect(rtts[0]).toBeLessThan(600_000);
});

/** Creates a driver with a stub core, and records core inputs, logged errors and sent datagrams. */
function createDriver(outputs: ReplicaOutput[] = []) {
  const heard: ReplicaInput[] = [];
  const errors: unknown[] = [];
  const sent: { target: string; bytes: Uint8Array }[] = [];
  const rings = new RingTable();
  const rtts: number[] = [];
  const core = {
    handle: (input: ReplicaInput) => heard.push(input),
    drain: () => outputs.splice(0),
    deadlineMs: () => Infinity,
    swim: { self: OWN },
    bookkeeping: { head: () => 0 },
    completeness: { record: null, state: "unconfirmed" },
    rings,
  } as unknown as ReplicaCore;
  const log = createLogger({
    level: "error",
    nowMs: () => 0,
    write: (line) => void errors.push(JSON.parse(line)),
  });
  const onRtt = (_address: string, rttMs: number) => rtts.push(rttMs);
  const store = { actorId: OWN.id };
  const options = {
    core,
    store,
    log,
    onRtt,
    applyLimitMs: 1_000,
  } as unknown as ReplicaDriverOptions;
  const driver = new ReplicaDriver(options);
  onTestFinished(() => driver.stop({ leave: false }));
  driver.attach({
    sendDatagram: (target: string, bytes: Uint8Array) => void sent.push({ target, bytes }),
  } as unknown as Transport);
  return { driver, heard, errors, sent, rings, rtts };
}

function announcementOf(id: string): Uint8Array {
  return encodePacket({
    source: { id, addr: "10.0.0.1:4001", ts: 1n, clusterId: 0, memberId: null },
    sourceIncarnation: 0,
    target: placeholderActor("10.0.0.2:4001"),
    message: { kind: "announce" },
    members: null,
  });
}
