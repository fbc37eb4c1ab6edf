import * as fc from "fast-check";
import { expect, test } from "vitest";
import { hexToBytes, readVectors } from "#tests/support/wire-fixtures.ts";
import {
  decodeParameters,
  DEFAULT_PARAMETERS,
  encodeParameters,
  type TransportParameters,
} from "./transport-parameters.ts";
import { UNBOUNDED } from "./wire.ts";

const captured = readVectors<{ fromServer: boolean; transportParameters: string }[]>(
  "quic-transport-parameters.json",
);

test("transport parameters captured from Corrosion decode to the documented values", () => {
  expect(captured.length).toBeGreaterThan(2);
  for (const { fromServer, transportParameters } of captured) {
    const decoded = decodeParameters(
      hexToBytes(transportParameters),
      fromServer ? "server" : "client",
    );
    expect(decoded).toMatchObject({
      ok: true,
      value: {
        maxIdleTimeout: 30_000,
        maxUdpPayloadSize: 1_472,
        initialMaxData: UNBOUNDED,
        initialMaxStreamDataBidiLocal: 1_250_000,
        initialMaxStreamDataBidiRemote: 1_250_000,
        initialMaxStreamDataUni: 1_250_000,
        initialMaxStreamsBidi: 32,
        initialMaxStreamsUni: 256,
        activeConnectionIdLimit: 5,
        maxDatagramFrameSize: 65_535,
        greaseQuicBit: true,
      },
    });
    if (!decoded.ok) continue;
    expect(decoded.value.initialSourceConnectionId).toHaveLength(8);
    expect(decoded.value.originalDestinationConnectionId === null).toBe(!fromServer);
  }
});

test("transport parameters round-trip", async () => {
  const id = fc.option(fc.uint8Array({ maxLength: 20 }));
  const integer = fc.maxSafeNat();
  const streams = fc.nat();
  const parameters: fc.Arbitrary<TransportParameters> = fc.record({
    maxIdleTimeout: integer,
    maxUdpPayloadSize: fc.integer({ min: 1_200 }),
    initialMaxData: fc.oneof(integer, fc.constant(UNBOUNDED)),
    initialMaxStreamDataBidiLocal: integer,
    initialMaxStreamDataBidiRemote: integer,
    initialMaxStreamDataUni: integer,
    initialMaxStreamsBidi: streams,
    initialMaxStreamsUni: streams,
    ackDelayExponent: fc.nat({ max: 20 }),
    maxAckDelay: fc.nat({ max: 16_383 }),
    disableActiveMigration: fc.boolean(),
    activeConnectionIdLimit: fc.integer({ min: 2 }),
    maxDatagramFrameSize: integer,
    greaseQuicBit: fc.boolean(),
    directMessages: fc.boolean(),
    initialSourceConnectionId: id,
    originalDestinationConnectionId: id,
    retrySourceConnectionId: id,
    statelessResetToken: fc.option(fc.uint8Array({ minLength: 16, maxLength: 16 })),
  });
  await fc.assert(
    fc.property(parameters, (given) => {
      const decoded = decodeParameters(encodeParameters(given), "server");
      expect(decoded).toEqual({ ok: true, value: given });
    }),
  );
});

test("omitted parameters have the defaults of RFC 9000", () => {
  expect(decodeParameters(new Uint8Array(0), "client")).toEqual({
    ok: true,
    value: DEFAULT_PARAMETERS,
  });
});

test.each([
  ["a truncated parameter", "0104 8000", "truncated"],
  ["a duplicate parameter", "0101 05 0101 05", "duplicate"],
  ["a value shorter than its declared length", "0102 0500", "value"],
  ["a value longer than its declared length", "0101 80", "value"],
  ["a maximum UDP payload below 1200", "0302 44af", "value"],
  ["an ACK delay exponent above 20", "0a01 15", "value"],
  ["a maximum ACK delay of 2^14", "0b04 80004000", "value"],
  ["a connection ID limit of 1", "0e01 01", "value"],
  ["a reset token of 15 bytes", `020f ${"00".repeat(15)}`, "value"],
  ["a connection ID of 21 bytes", `0f15 ${"00".repeat(21)}`, "value"],
  ["a flag with a value", "0c01 00", "value"],
])("%s is rejected", (_, hex, error) => {
  expect(decodeParameters(hexToBytes(hex), "server")).toEqual({ ok: false, error });
});

test("a server-only parameter is rejected when a client sends it", () => {
  const hex = `0210 ${"00".repeat(16)}`;
  expect(decodeParameters(hexToBytes(hex), "server").ok).toBe(true);
  expect(decodeParameters(hexToBytes(hex), "client")).toEqual({
    ok: false,
    error: "not-a-client's",
  });
});

test("decodeParameters never throws on random or corrupted input", async () => {
  const base = hexToBytes(captured[1]!.transportParameters);
  const damaged = fc
    .array(fc.tuple(fc.nat({ max: base.length - 1 }), fc.nat({ max: 255 })), { maxLength: 4 })
    .map((changes) => {
      const bytes = base.slice();
      for (const [at, byte] of changes) bytes[at] = byte;
      return bytes;
    });
  await fc.assert(
    fc.property(fc.oneof(fc.uint8Array({ maxLength: 60 }), damaged), (bytes) => {
      const decoded = decodeParameters(bytes, "server");
      if (decoded.ok) expect(decoded.value.maxUdpPayloadSize).toBeGreaterThanOrEqual(1_200);
    }),
  );
});
