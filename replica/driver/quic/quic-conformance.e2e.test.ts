import { createSocket, type Socket } from "node:dgram";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { IS_FULL } from "#tests/support/rounds.ts";
import { describeTransport, type TransportNetwork } from "./conformance-fixture.ts";
import type { Transport } from "../../types.ts";
import { QuicTransport } from "./quic-transport.ts";
import { allModes, createTestCertificates, TLS_BACKENDS, type Mode } from "./transport-fixture.ts";

const certificates = await createTestCertificates();

const PATIENT = { connectTimeoutMs: 120_000, uniTimeoutMs: 120_000 };

for (const [name, mode] of allModes(certificates)) {
  // These suites cover all backends and both IP versions. `npm run test:full` adds the other pairs.
  const usual = mode.backend === undefined ? "[::1]:0" : "127.0.0.1:0";
  for (const local of IS_FULL ? ["127.0.0.1:0", "[::1]:0"] : [usual]) {
    describeTransport(`QUIC ${name} on ${local}`, () => createNetwork(local, [mode]));
  }
}
if (TLS_BACKENDS.length > 1) {
  const mixed = TLS_BACKENDS.map((backend) => ({ certificates, backend }));
  for (const modes of [mixed, mixed.toReversed()]) {
    const name = modes.map(({ backend }) => backend).join(" to ");
    describeTransport(`QUIC from ${name}`, () => createNetwork("127.0.0.1:0", modes));
  }
}

/** Creates a network whose transports use `modes` in rotation. */
async function createNetwork(local: string, modes: readonly Mode[]): Promise<TransportNetwork> {
  const opened: Transport[] = [];
  // This socket never responds. Keeping it bound prevents another process from using the port.
  const silent = await bindSilent(local);
  return {
    vacant: local.replace(/:0$/, `:${silent.address().port}`),
    async open(events, isPatient) {
      const mode = { ...modes[opened.length % modes.length]!, addonPath: http3AddonPath() };
      const options = { local, ...mode, connectTimeoutMs: 1_500, ...(isPatient && PATIENT) };
      const transport = await QuicTransport.open(options, events);
      opened.push(transport);
      return transport;
    },
    async until(condition) {
      while (!condition()) await new Promise((resolve) => setTimeout(resolve, 1));
    },
    async [Symbol.asyncDispose]() {
      for (const transport of opened) await transport.close();
      silent.close();
    },
  };
}

async function bindSilent(local: string): Promise<Socket> {
  const isIpv6 = local.startsWith("[");
  const socket = createSocket(isIpv6 ? "udp6" : "udp4");
  await new Promise<void>((resolve) => socket.bind(0, isIpv6 ? "::1" : "127.0.0.1", resolve));
  return socket;
}
