/**
 * Tests that the data plane reports every costly step of a TLS handshake to the watchdog. One event-loop
 * iteration can contain hundreds of them, and would otherwise look like a stall.
 */
import { once } from "node:events";
import { createServer as createHttpsServer } from "node:https";
import { type AddressInfo, connect as connectTcp } from "node:net";
import { Duplex } from "node:stream";
import { connect, type ConnectionOptions } from "node:tls";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const BURST = 20;

test.each(["HTTPS", "gateway"])(
  "the %s listener reports each ClientHello of a burst, even if no handshake finishes",
  async (listener) => {
    const tls = {
      addr: "127.0.0.1:0",
      certificates: [await (await createCa()).write("a", ["a.test"])],
    };
    const { far } = await startRegions(stack, { far: { tls } });
    const port = far.portByListener.get(listener) ?? 0;
    const hello = await clientHello({ servername: "a.test" });
    const steps = recordSteps();
    await Promise.all(
      Array.from({ length: BURST }, async () => {
        const socket = connectTcp(port, "127.0.0.1");
        stack.defer(() => void socket.destroy());
        socket.write(hello);
        await once(socket, "data");
      }),
    );
    const unfinished = steps.filter((one) => !/handshakeDone|handshakeFailed/.test(one));
    const { length } = unfinished.filter((one) => one.includes("onHandshakeStep"));
    expect(length).toBeGreaterThanOrEqual(BURST);
  },
);

test("the edge reports each handshake of a burst of connections to an HTTPS machine", async () => {
  const certificates = await createCa();
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["web.test"]);
  await using server = createHttpsServer({ cert, key }, (_request, response) =>
    response.setHeader("connection", "close").end(),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const edge = await TestEdge.start(stack);
  edge.apply([
    hostnameRow(),
    ...machineRows("m", { port, protocol: "https" }),
    settingsRow({ upstream_tls: { server_name: "web.test", ca: certificates.authority } }),
  ]);
  const steps = recordSteps();
  const responses = await Promise.all(Array.from({ length: BURST }, () => edge.ask()));
  expect(new Set(responses.map(({ status }) => status))).toEqual(new Set([200]));
  expect(steps.filter((one) => one.includes("upstreamSecured"))).toHaveLength(BURST);
});

/** Returns a list that receives the stack trace of each reported step, which shows its cause. */
function recordSteps(): readonly string[] {
  const traces: string[] = [];
  const finishStep = vi
    .spyOn(LoopBeat.prototype, "finishStep")
    .mockImplementation(() => void traces.push(new Error().stack ?? ""));
  onTestFinished(() => finishStep.mockRestore());
  return traces;
}

async function createCa(): Promise<TestCertificates> {
  const certificates = await TestCertificates.create();
  stack.defer(() => certificates.remove());
  return certificates;
}

/** Returns the first bytes that Node's TLS client sends. */
function clientHello(options: ConnectionOptions): Promise<Buffer> {
  const { promise, resolve } = Promise.withResolvers<Buffer>();
  const socket = new Duplex({ read: () => undefined, write: (bytes: Buffer) => resolve(bytes) });
  connect({ ...options, socket });
  return promise;
}
