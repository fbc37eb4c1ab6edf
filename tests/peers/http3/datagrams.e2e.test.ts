/** Tests how an HTTP/3 listener responds to datagrams that belong to no connection. */
import { randomBytes } from "node:crypto";
import { createSocket } from "node:dgram";
import { on, once } from "node:events";
import { describe, expect, test } from "vitest";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { CONNECTION_ID_BYTES, CONNECTION_ID_MARKER } from "#proxy/http3/binding.ts";
import { needs } from "../../support/peer-tests.ts";
import { LossyRelay } from "./lossy-relay.ts";
import { POLL, useHttp3Edges } from "./test-edges.ts";

const { stack, start } = await useHttp3Edges();

describe.skipIf(http3AddonPath() === undefined)("an HTTP/3 listener", () => {
  test.each(["0.0.0.0", "::"])(
    "on %s responds from the address that the client has used",
    async (host) => {
      const exchange = await probe((await start({ host })).port, "127.0.0.5");
      expect((await exchange(initial({ version: 0x1a2a3a4a })))?.from).toBe("127.0.0.5");
    },
  );

  test("offers version 1 for an unknown version, but only in response to a full-size datagram", async () => {
    const exchange = await probe((await start()).port);
    for (const version of [0x1a2a3a4a, 0x6b3343cf]) {
      const reply = (await exchange(initial({ version })))?.bytes;
      expect([reply?.readUInt32BE(1), reply?.readUInt32BE(reply.length - 4)]).toEqual([0, 1]);
      expect(await exchange(initial({ version }).subarray(0, 1_199))).toBeNull();
    }
    expect(await exchange(initial({ version: 0 }))).toBeNull();
  });

  test("sends a stateless reset that is shorter than its cause, and only for its own connection IDs", async () => {
    const exchange = await probe((await start({ steeringByte: 7 })).port);
    const id = connectionId(7);
    const [short, long] = [await exchange(packet(id, 30)), await exchange(packet(id, 1_000))];
    expect([short?.bytes.length, long?.bytes.length]).toEqual([29, 43]);
    expect(short?.bytes.subarray(-16)).toEqual(long?.bytes.subarray(-16));
    const other = await exchange(packet(connectionId(7), 100));
    expect(other?.bytes.subarray(-16)).not.toEqual(long?.bytes.subarray(-16));
    expect(await exchange(packet(id, 21))).toBeNull();
    expect(await exchange(packet(connectionId(8), 100))).toBeNull();
    expect(await exchange(packet(Buffer.alloc(CONNECTION_ID_BYTES, 7), 100))).toBeNull();
  });

  test(
    "sends stateless resets for a closed connection only after a delay",
    needs("aioquic"),
    async () => {
      /** Closes a connection, and returns a function that sends one of its packets and returns the reply. */
      const closeConnection = async (options: { resetDelayMs?: number }) => {
        const { connect, count, port } = await start(options);
        using relay = await LossyRelay.start({ targetPort: port, loss: 0 });
        const connection = await connect("aioquic", { port: relay.port });
        await connection.fetch();
        await connection.fetch();
        const late = packet(relay.lastToServer.subarray(1, 1 + CONNECTION_ID_BYTES), 100);
        const exchange = await probe(port);
        await connection.close();
        await expect.poll(() => count("patina_http3_connections"), POLL).toBe(0);
        return () => exchange(late);
      };
      const withinDelay = await closeConnection({ resetDelayMs: 3_600_000 });
      expect(await withinDelay()).toBeNull();
      const byDefault = await closeConnection({});
      await expect.poll(async () => (await byDefault())?.bytes.length, POLL).toBe(43);
    },
  );

  test("accepts a Retry token only unchanged, with its connection ID and from the same IP address", async () => {
    const { port } = await start({ steeringByte: 7, handshakeLimits: { unvalidatedMax: 0 } });
    const exchange = await probe(port);
    const retry = (await exchange(initial({})))?.bytes as Buffer;
    const id = retry.subarray(7, 7 + CONNECTION_ID_BYTES);
    const token = retry.subarray(7 + CONNECTION_ID_BYTES, -16);
    expect([id[0], id.readUInt32BE(1)]).toEqual([7, CONNECTION_ID_MARKER]);
    // A valid token gets no second Retry. The packet is dropped, because it cannot be decrypted.
    expect(await exchange(initial({ id, token }))).toBeNull();
    expect(await exchange(initial({ id: connectionId(7), token }))).not.toBeNull();
    expect(
      await (
        await probe(port, "127.0.0.1", "127.0.0.2")
      )(initial({ id, token })),
    ).not.toBeNull();
    for (const at of token.keys()) {
      const forged = Buffer.from(token.with(at, (token[at] as number) ^ 1));
      expect(await exchange(initial({ id, token: forged }))).not.toBeNull();
    }
  });

  test("keeps no state for Initial packets that cannot be decrypted", async () => {
    const { count, port } = await start({ handshakeLimits: { unvalidatedMax: 1 } });
    const exchange = await probe(port);
    for (let sent = 0; sent < 5; sent += 1) expect(await exchange(initial({}))).toBeNull();
    expect(count("patina_http3_connections")).toBe(0);
  });
});

function connectionId(steeringByte: number): Buffer {
  const id = randomBytes(CONNECTION_ID_BYTES);
  id.writeUInt32BE(CONNECTION_ID_MARKER, id.writeUInt8(steeringByte));
  return id;
}

/** Returns a packet with a short header and a random payload. */
function packet(id: Buffer, length: number): Buffer {
  return Buffer.concat([Buffer.of(0x40), id, randomBytes(length)], length);
}

/** Returns an Initial packet of 1,200 bytes whose payload is random. */
function initial({
  version = 1,
  id = randomBytes(8),
  token = Buffer.alloc(0),
}: {
  readonly version?: number;
  readonly id?: Buffer;
  readonly token?: Buffer;
}): Buffer {
  const head = Buffer.of(0xc0, 0, 0, 0, 0, id.length, ...id, 0, token.length, ...token, 0, 0);
  head.writeUInt32BE(version, 1);
  head.writeUInt16BE(0x4000 + 1_200 - head.length, head.length - 2);
  return Buffer.concat([head, randomBytes(1_200 - head.length)]);
}

/**
 * Returns a function that sends a datagram and returns the response, or null if there is none. A second
 * datagram always gets a response, so the function never waits for a timeout.
 */
async function probe(port: number, host = "127.0.0.1", localAddress = "127.0.0.1") {
  const socket = createSocket("udp4").bind(0, localAddress);
  stack.defer(() => void socket.close());
  await once(socket, "listening");
  const messages = on(socket, "message");
  return async (datagram: Buffer): Promise<{ bytes: Buffer; from: string } | null> => {
    const id = randomBytes(8);
    socket.send(datagram, port, host);
    socket.send(initial({ version: 0x0a0a0a0a, id }), port, host);
    let reply = null;
    for (;;) {
      const [bytes, { address }] = (await messages.next()).value as [Buffer, { address: string }];
      if (bytes.includes(id)) return reply;
      reply = { bytes, from: address };
    }
  };
}
