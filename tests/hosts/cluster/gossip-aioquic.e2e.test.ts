/** Tests gossip without ALPN against aioquic, because CI has no Corrosion. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { expect, onTestFinished, test } from "vitest";
import { createTestCertificates, openEndpoint } from "#replica/driver/quic/transport-fixture.ts";
import { PEERS } from "../../support/peer-catalog.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";

const certificates = await createTestCertificates();
/** The number of rounds in `gossip-aioquic-peer.py`. */
const ROUNDS = 3;

test.for(["auto", "ngtcp2"] as const)(
  "%s: a host and aioquic connect without ALPN in both directions, across a Retry and key updates",
  needs("aioquic"),
  async (backend) => {
    await using host = await openEndpoint({ certificates, backend });
    const { transport, events } = host;
    const servedAsCorrosion: unknown[] = [];
    events.onBiStream((stream) => {
      servedAsCorrosion.push(stream.peerIsCorrosion);
      stream.onFrame((frame) => (frame === null ? stream.finish() : stream.send(frame)));
    });
    const target = await startPeer(transport.local);
    for (let round = 0; round < ROUNDS; round += 1) {
      const stream = await transport.openBi(target);
      const echo = new Promise((resolve) => stream.onFrame(resolve));
      const frame = Buffer.alloc(20_000, round);
      await stream.send(frame);
      stream.finish();
      expect([stream.peerIsCorrosion, await echo]).toEqual([true, frame]);
    }
    await until(
      "aioquic has sent all rounds",
      () => events.unis.length + events.datagrams.length === 2 * ROUNDS,
    );
    expect(servedAsCorrosion).toEqual(Array.from({ length: ROUNDS }, () => true));
    expect(transport.stats).toMatchObject({ dials: 2, handshakesAccepted: 1, connectionsLost: 0 });
  },
);

/** Starts the peer, which dials `patina`, and returns its address. */
async function startPeer(patina: string): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), "patina-aioquic-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(join(folder, "ca.pem"), certificates.authoritiesPem ?? "");
  for (const role of ["server", "client"] as const) {
    writeFileSync(join(folder, `${role}.pem`), certificates[role]?.certificatePem ?? "");
    writeFileSync(join(folder, `${role}.key`), certificates[role]?.keyPem ?? "");
  }
  const script = join(import.meta.dirname, "gossip-aioquic-peer.py");
  const args = [script, folder, patina.split(":").at(-1) ?? ""];
  const child = spawn(PEERS.aioquic.executables[0] ?? "", args, {
    stdio: ["ignore", "pipe", "inherit"],
  });
  onTestFinished(() => void child.kill("SIGKILL"));
  const [port] = (await once(createInterface(child.stdout), "line")) as [string];
  return `127.0.0.1:${port}`;
}
