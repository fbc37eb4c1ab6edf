import { expect, test } from "vitest";
import { placeholderActor } from "../core/swim/actor.ts";
import type { Member } from "../core/swim/member-list.ts";
import { encodeDirectMessage } from "../core/wire/direct-message.ts";
import { DIRECT_PAYLOAD_BYTES_MAX } from "../types.ts";
import { DirectMessenger } from "./direct-messenger.ts";
import { allModes, createTestCertificates, openEndpoint } from "./quic/transport-fixture.ts";

const OWN = "00000000-0000-4000-8000-000000000001";
const PEER = "00000000-0000-4000-8000-000000000002";
const STRANGER = "00000000-0000-4000-8000-000000000003";
const MESSAGE = { sender: PEER, target: OWN, topic: "load", payload: Uint8Array.of(7) };
const PLAINTEXT = { certificates: { resetSeed: "direct" } };

test.each([
  ...allModes(await createTestCertificates()).map(
    ([name, mode]) => [`is delivered ${name}`, mode, false] as const,
  ),
  ["is not sent to a peer that does not support direct messages", PLAINTEXT, true] as const,
])("a direct message of the maximum size %s", async (_, mode, isCorrosion) => {
  await using left = await openEndpoint({ ...mode, maxUdpPayload: 1_200 });
  await using right = await openEndpoint({ ...mode, faults: { isCorrosion } });
  const payload = new Uint8Array(DIRECT_PAYLOAD_BYTES_MAX);
  const datagram = encodeDirectMessage({ ...MESSAGE, topic: "t".repeat(32), payload });
  left.transport.sendDatagram(right.transport.local, datagram);
  left.transport.sendDatagram(right.transport.local, Uint8Array.of(0x10));
  const lengths = (): number[] => right.events.datagrams.map(({ bytes }) => bytes.length);
  await right.events.until(() => lengths().includes(1));
  expect(lengths()).toEqual(isCorrosion ? [1] : [datagram.length, 1]);
});

test("a handler receives only valid messages from members, addressed to this replica, with its topic", () => {
  const { messenger, heard } = createMessenger("alive");
  for (const change of [{}, { topic: "other" }, { sender: STRANGER }, { target: STRANGER }]) {
    expect(messenger.receive(encodeDirectMessage({ ...MESSAGE, ...change }), null)).toBe(true);
  }
  const datagram = encodeDirectMessage(MESSAGE);
  expect(messenger.receive(datagram, STRANGER)).toBe(false);
  for (let length = 0; length < datagram.length - 1; length += 1) {
    expect(messenger.receive(datagram.subarray(0, length), PEER)).toBe(false);
  }
  expect(heard).toEqual([[PEER, 7]]);
});

test.each([
  ["suspect", ["10.0.0.2:1"]],
  ["down", []],
] as const)("a message for a %s member is sent to %j", (state, addresses) => {
  const { messenger, sent } = createMessenger(state);
  expect(messenger.send(PEER, "load", MESSAGE.payload)).toBe(addresses.length > 0);
  expect(sent).toEqual(addresses);
});

function createMessenger(state: Member["state"]) {
  const self = { ...placeholderActor("10.0.0.1:1"), id: OWN };
  const actor = { ...placeholderActor("10.0.0.2:1"), id: PEER };
  const peer = { actor, state, incarnation: 0, sinceMs: 0 };
  const sent: string[] = [];
  const heard: unknown[] = [];
  const messenger = new DirectMessenger(
    { self, peers: [peer], memberById: (id) => (id === PEER ? peer : undefined) },
    (address) => void sent.push(address),
  );
  messenger.listen("load", (sender, payload) => void heard.push([sender, ...payload]));
  return { messenger, sent, heard };
}
