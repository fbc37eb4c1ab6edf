/**
 * Encodes and decodes the transport parameters exchanged in the handshake (RFC 9000, section 18).
 *
 *     (id varint | length varint | value)*      value: one varint, bytes, or nothing
 *
 * Unknown parameters are skipped, including the reserved ones that peers send for greasing.
 */
import { failure, success, type Result } from "#base/result.ts";
import { CONNECTION_ID_BYTES_MAX } from "./packet.ts";
import { varintBytes, WireReader, WireWriter } from "./wire.ts";

/**
 * One endpoint's transport parameters. Durations are in milliseconds. `UNBOUNDED` means no limit.
 */
export interface TransportParameters {
  /** Time without packets after which the connection closes. 0 disables the timeout. */
  readonly maxIdleTimeout: number;
  /** Largest UDP payload that the endpoint accepts. At least 1200. */
  readonly maxUdpPayloadSize: number;
  readonly initialMaxData: number;
  /**
   * Initial flow control limit for bidirectional streams opened by the sender of the parameters.
   */
  readonly initialMaxStreamDataBidiLocal: number;
  readonly initialMaxStreamDataBidiRemote: number;
  readonly initialMaxStreamDataUni: number;
  readonly initialMaxStreamsBidi: number;
  readonly initialMaxStreamsUni: number;
  /** Delays in ACK frames are in units of 2^ackDelayExponent microseconds. */
  readonly ackDelayExponent: number;
  readonly maxAckDelay: number;
  readonly disableActiveMigration: boolean;
  readonly activeConnectionIdLimit: number;
  /** Largest DATAGRAM frame that the endpoint accepts. 0 disables datagrams (RFC 9221). */
  readonly maxDatagramFrameSize: number;
  /** Whether the endpoint accepts packets with the fixed bit cleared (RFC 9287). */
  readonly greaseQuicBit: boolean;
  /** Patina extension: the endpoint accepts direct messages. Replaces ALPN in plaintext mode. */
  readonly directMessages: boolean;
  readonly initialSourceConnectionId: Uint8Array | null;
  /** Only a server may send this and the next two parameters. */
  readonly originalDestinationConnectionId: Uint8Array | null;
  readonly retrySourceConnectionId: Uint8Array | null;
  readonly statelessResetToken: Uint8Array | null;
}

/** The values of omitted parameters (RFC 9000, section 18.2). */
export const DEFAULT_PARAMETERS: TransportParameters = {
  maxIdleTimeout: 0,
  maxUdpPayloadSize: 65_527,
  initialMaxData: 0,
  initialMaxStreamDataBidiLocal: 0,
  initialMaxStreamDataBidiRemote: 0,
  initialMaxStreamDataUni: 0,
  initialMaxStreamsBidi: 0,
  initialMaxStreamsUni: 0,
  ackDelayExponent: 3,
  maxAckDelay: 25,
  disableActiveMigration: false,
  activeConnectionIdLimit: 2,
  maxDatagramFrameSize: 0,
  greaseQuicBit: false,
  directMessages: false,
  initialSourceConnectionId: null,
  originalDestinationConnectionId: null,
  retrySourceConnectionId: null,
  statelessResetToken: null,
};

/** The reason why transport parameters were rejected. */
type ParameterFailure = "truncated" | "duplicate" | "value" | "not-a-client's";

/** Decodes and validates an endpoint's parameters. Byte strings in the result are copies. */
export function decodeParameters(
  bytes: Uint8Array,
  sender: "client" | "server",
): Result<TransportParameters, ParameterFailure> {
  const parameters: Writable<TransportParameters> = { ...DEFAULT_PARAMETERS };
  const reader = new WireReader();
  const value = new WireReader();
  reader.reset(bytes, 0, bytes.length);
  const seen = new Set<number>();
  while (reader.remaining > 0) {
    const id = reader.varint();
    const length = reader.varint();
    const start = reader.skip(length);
    if (reader.isFailed) return failure("truncated");
    const field = FIELDS.get(id);
    if (field === undefined) continue;
    if (seen.has(id)) return failure("duplicate");
    seen.add(id);
    if (sender === "client" && SERVER_ONLY_FIELDS.has(field)) return failure("not-a-client's");
    value.reset(bytes, start, start + length);
    if (!readValue(parameters, field, value)) return failure("value");
  }
  return isValid(parameters) ? success(parameters) : failure("value");
}

/** Encodes parameters, omitting those that have their default value. */
export function encodeParameters(parameters: TransportParameters): Uint8Array {
  const writer = new WireWriter();
  writer.reset(new Uint8Array(ENCODED_BYTES_MAX), 0);
  for (const [id, field] of FIELDS) {
    const value = parameters[field];
    if (value === DEFAULT_PARAMETERS[field] || value === null) continue;
    writer.varint(id);
    if (typeof value === "number") {
      writer.varint(varintBytes(value));
      writer.varint(value);
    } else if (typeof value === "boolean") {
      writer.u8(0);
    } else {
      writer.varint(value.length);
      writer.copy(value);
    }
  }
  return writer.bytes.slice(0, writer.at);
}

type Writable<Type> = { -readonly [Key in keyof Type]: Type[Key] };
type Field = keyof TransportParameters;

function readValue(
  parameters: Writable<TransportParameters>,
  field: Field,
  value: WireReader,
): boolean {
  switch (field) {
    case "disableActiveMigration":
    case "greaseQuicBit":
    case "directMessages":
      parameters[field] = true;
      break;
    case "initialSourceConnectionId":
    case "originalDestinationConnectionId":
    case "retrySourceConnectionId":
    case "statelessResetToken":
      parameters[field] = value.bytes.slice(value.at, value.end);
      value.at = value.end;
      break;
    default:
      parameters[field] = value.varint();
  }
  return !value.isFailed && value.remaining === 0;
}

function isValid(parameters: TransportParameters): boolean {
  const ids = [
    parameters.initialSourceConnectionId,
    parameters.originalDestinationConnectionId,
    parameters.retrySourceConnectionId,
  ];
  const token = parameters.statelessResetToken;
  return (
    parameters.maxUdpPayloadSize >= 1_200 &&
    parameters.ackDelayExponent <= 20 &&
    parameters.maxAckDelay < 2 ** 14 &&
    parameters.activeConnectionIdLimit >= 2 &&
    Math.max(parameters.initialMaxStreamsBidi, parameters.initialMaxStreamsUni) <= 2 ** 60 &&
    ids.every((id) => id === null || id.length <= CONNECTION_ID_BYTES_MAX) &&
    (token === null || token.length === 16)
  );
}

const FIELDS: ReadonlyMap<number, Field> = new Map<number, Field>([
  [0x00, "originalDestinationConnectionId"],
  [0x01, "maxIdleTimeout"],
  [0x02, "statelessResetToken"],
  [0x03, "maxUdpPayloadSize"],
  [0x04, "initialMaxData"],
  [0x05, "initialMaxStreamDataBidiLocal"],
  [0x06, "initialMaxStreamDataBidiRemote"],
  [0x07, "initialMaxStreamDataUni"],
  [0x08, "initialMaxStreamsBidi"],
  [0x09, "initialMaxStreamsUni"],
  [0x0a, "ackDelayExponent"],
  [0x0b, "maxAckDelay"],
  [0x0c, "disableActiveMigration"],
  [0x0e, "activeConnectionIdLimit"],
  [0x0f, "initialSourceConnectionId"],
  [0x10, "retrySourceConnectionId"],
  [0x20, "maxDatagramFrameSize"],
  [0x2ab2, "greaseQuicBit"],
  // An arbitrary, unregistered ID. It is not of the reserved form 31 * N + 27.
  [0x3061_7469, "directMessages"],
]);
const SERVER_ONLY_FIELDS: ReadonlySet<Field> = new Set([
  "originalDestinationConnectionId",
  "retrySourceConnectionId",
  "statelessResetToken",
]);
/** Upper bound on the encoded size of all parameters. */
const ENCODED_BYTES_MAX = 512;
