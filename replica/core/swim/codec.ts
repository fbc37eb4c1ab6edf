/**
 * Encodes and decodes SWIM packets in the bincode 2 format that foca uses (see
 * docs/internals/wire-protocol.md). In this table, `vint` is a variable-length integer.
 *
 * | part | layout |
 * |---|---|
 * | packet | source actor, source incarnation vint, target actor, message, members? |
 * | actor | `10` id(16) ‖ address ‖ ts vint ‖ cluster id vint ‖ (`00` or `01` member id vint) |
 * | address | (`00` octets(4) or `01` octets(16)) ‖ port vint |
 * | message | variant vint ‖ [subject actor] ‖ [probe u8] |
 * | members | count u16be ‖ count x (actor ‖ incarnation vint ‖ state) |
 * | state | `00` alive, `01` suspect, `02` down |
 *
 * A packet may end after its message, but a single trailing byte there is malformed. So is any data
 * after an `announce` or after the members, where foca's unused custom broadcasts would be.
 */
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import { assert } from "#base/errors.ts";
import { failure, type Result, success } from "#base/result.ts";
import type { ActorId } from "../../types.ts";
import type { Actor } from "./actor.ts";
import { formatAddress, parseAddress } from "./address.ts";
import { readVint16, readVint64, vintBytes, writeVint } from "./bincode.ts";
import type { MemberState, MemberUpdate, SwimMessage, SwimPacket } from "./packet.ts";

/** Error for bytes that are not a valid SWIM packet. */
interface SwimDecodeError {
  readonly kind: "malformedPacket";
  /** Human-readable reason. It contains only offsets and sizes, never text from the sender. */
  readonly reason: string;
}

/** Decodes one packet. It never throws, whatever the input. O(bytes). */
export function decodePacket(bytes: Uint8Array): Result<SwimPacket, SwimDecodeError> {
  const reader = new ByteReader(bytes);
  const source = readActor(reader);
  const sourceIncarnation = readVint16(reader);
  const target = readActor(reader);
  const message = readMessage(reader);
  const members = readMembers(reader, message);
  if (reader.remaining > 0) reader.fail("trailing bytes after the packet");
  if (reader.failure !== null) {
    return failure({
      kind: "malformedPacket",
      reason: `${reader.failure} at byte ${reader.offset}`,
    });
  }
  return success({ source, sourceIncarnation, target, message, members });
}

/** Encodes one packet. Its actors must have canonical addresses and IDs. */
export function encodePacket(packet: SwimPacket): Uint8Array {
  const writer = new ByteWriter();
  writeActor(writer, packet.source);
  writeVint(writer, packet.sourceIncarnation);
  writeActor(writer, packet.target);
  writeMessage(writer, packet.message);
  if (packet.members !== null) {
    writer.u16be(packet.members.length);
    for (const member of packet.members) {
      writeActor(writer, member.actor);
      writeVint(writer, member.incarnation);
      writer.u8(STATES.indexOf(member.state));
    }
  }
  return writer.finish();
}

/** Returns the encoded size of a packet in bytes, without encoding it. */
export function packetBytes(packet: SwimPacket): number {
  const { source, sourceIncarnation, target, message } = packet;
  let bytes = actorBytes(source) + vintBytes(sourceIncarnation) + actorBytes(target) + 1;
  if ("subject" in message) bytes += actorBytes(message.subject);
  if ("probe" in message) bytes += 1;
  if (packet.members === null) return bytes;
  return packet.members.reduce((sum, member) => sum + memberBytes(member), bytes + 2);
}

/** Returns the encoded size of one member update in bytes. */
export function memberBytes(member: MemberUpdate): number {
  return actorBytes(member.actor) + vintBytes(member.incarnation) + 1;
}

function actorBytes(actor: Actor): number {
  const { addr } = actor;
  const octets = addr.startsWith("[") ? 16 : 4;
  const port = Number(addr.slice(addr.lastIndexOf(":") + 1));
  const memberId = actor.memberId === null ? 0 : vintBytes(actor.memberId);
  const fixed = 17 + 1 + octets + 1;
  return fixed + vintBytes(port) + vintBytes(actor.ts) + vintBytes(actor.clusterId) + memberId;
}

function readActor(reader: ByteReader): Actor {
  if (readVint64(reader) !== 16n) reader.fail("actor ID is not 16 bytes long");
  const id = formatActorId(reader.view(16));
  const family = readVint16(reader);
  if (family > 1) reader.fail("unknown address family");
  const octets = reader.view(family === 0 ? 4 : 16);
  const port = readVint16(reader);
  // After an error, `octets` is empty and the address is never used.
  const addr = octets.length === 0 ? "" : formatAddress({ octets, port });
  const ts = readVint64(reader);
  const clusterId = readVint16(reader);
  const hasMemberId = reader.u8();
  if (hasMemberId > 1) reader.fail("invalid option tag for the member ID");
  const memberId = hasMemberId === 1 ? readVint16(reader) : null;
  return { id, addr, ts, clusterId, memberId };
}

function readMessage(reader: ByteReader): SwimMessage {
  const kind = MESSAGES[readVint16(reader)];
  if (kind === undefined) {
    reader.fail("unknown message kind");
    return { kind: "gossip" };
  }
  switch (kind) {
    case "ping":
    case "ack":
      return { kind, probe: reader.u8() };
    case "pingReq":
    case "indirectPing":
    case "indirectAck":
    case "forwardedAck": {
      const subject = readActor(reader);
      return { kind, subject, probe: reader.u8() };
    }
    case "announce":
    case "feed":
    case "gossip":
    case "broadcast":
    case "turnUndead":
      return { kind };
  }
}

function readMembers(reader: ByteReader, message: SwimMessage): MemberUpdate[] | null {
  if (reader.remaining === 0) return null;
  if (message.kind === "announce") reader.fail("unexpected data after an announcement");
  const members: MemberUpdate[] = [];
  const count = reader.u16be();
  for (let index = 0; index < count && reader.failure === null; index += 1) {
    const actor = readActor(reader);
    const incarnation = readVint16(reader);
    const state = STATES[readVint16(reader)];
    if (state === undefined) reader.fail("unknown member state");
    else members.push({ actor, incarnation, state });
  }
  return members;
}

function writeActor(writer: ByteWriter, actor: Actor): void {
  const address = parseAddress(actor.addr);
  assert(address.ok, "an actor's address is a valid socket address");
  const { octets, port } = address.value;
  writer.u8(16);
  writer.raw(parseActorId(actor.id));
  writer.u8(octets.length === 4 ? 0 : 1);
  writer.raw(octets);
  writeVint(writer, port);
  writeVint(writer, actor.ts);
  writeVint(writer, actor.clusterId);
  writer.u8(actor.memberId === null ? 0 : 1);
  if (actor.memberId !== null) writeVint(writer, actor.memberId);
}

function writeMessage(writer: ByteWriter, message: SwimMessage): void {
  writeVint(writer, MESSAGES.indexOf(message.kind));
  if ("subject" in message) writeActor(writer, message.subject);
  if ("probe" in message) writer.u8(message.probe);
}

function formatActorId(bytes: Uint8Array): ActorId {
  const hex = bytes.toHex();
  const parts = [hex.slice(0, 8), hex.slice(8, 12), hex.slice(12, 16), hex.slice(16, 20)];
  return `${parts.join("-")}-${hex.slice(20)}`;
}

function parseActorId(id: ActorId): Uint8Array {
  const hex = id.replaceAll("-", "");
  assert(hex.length === 32, "an actor id is a UUID");
  return Uint8Array.fromHex(hex);
}

/** Message kinds, indexed by their number on the wire. */
const MESSAGES: readonly SwimMessage["kind"][] = [
  "ping",
  "ack",
  "pingReq",
  "indirectPing",
  "indirectAck",
  "forwardedAck",
  "announce",
  "feed",
  "gossip",
  "broadcast",
  "turnUndead",
];

/** Member states, indexed by their number on the wire. */
const STATES: readonly MemberState[] = ["alive", "suspect", "down"];
