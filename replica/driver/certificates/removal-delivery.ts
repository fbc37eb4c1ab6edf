/**
 * Delivers removals to the gossip ports of hosts, from a process that is not a member. Each removal is
 * one frame of a bidirectional stream, to which the host responds with an empty frame once it enforces the
 * removal, or with the reason why it does not.
 */
import { errorText } from "#base/errors.ts";
import type { Address } from "../../types.ts";
import type { QuicBiStream } from "../quic/bi-stream.ts";
import type { BackendOptions } from "../quic/options.ts";
import { QuicTransport } from "../quic/quic-transport.ts";
import type { TransportCertificates } from "./certificate-check.ts";

export type DeliveryOutcome =
  | { readonly kind: "enforced" }
  /** The host runs a version that cannot enforce removals. */
  | { readonly kind: "unsupported" }
  | { readonly kind: "failed"; readonly reason: string };

/** Sends at least one frame to each of the hosts of one cluster, and returns the outcomes in order. */
export async function deliverRemovals(
  targets: readonly Address[],
  frames: readonly Uint8Array[],
  certificates: TransportCertificates,
  backend: BackendOptions,
): Promise<DeliveryOutcome[]> {
  const batches = Array.from({ length: Math.ceil(targets.length / BATCH) }, (_, index) =>
    targets.slice(index * BATCH, (index + 1) * BATCH),
  );
  const outcomes: DeliveryOutcome[] = [];
  for (const batch of batches) {
    const local = batch.some((target) => target.startsWith("[")) ? "[::]:0" : "0.0.0.0:0";
    const ignore = (): void => undefined;
    const transport = await QuicTransport.open(
      { ...backend, local, certificates, connectTimeoutMs: TIMEOUT_MS, deliversRemovals: true },
      { datagram: ignore, uniFrames: ignore, rtt: ignore, connection: ignore, biStream: ignore },
    );
    outcomes.push(...(await Promise.all(batch.map((one) => deliver(transport, one, frames)))));
    await transport.close();
  }
  return outcomes;
}

async function deliver(
  transport: QuicTransport,
  target: Address,
  frames: readonly Uint8Array[],
): Promise<DeliveryOutcome> {
  const { promise, resolve } = Promise.withResolvers<DeliveryOutcome>();
  const fail = (reason: string): void => resolve({ kind: "failed", reason });
  const deadline = setTimeout(() => fail("no response"), 2 * TIMEOUT_MS);
  try {
    const stream = (await transport.openBi(target)) as QuicBiStream;
    if (!stream.isForRemovals) return { kind: "unsupported" };
    let confirmed = 0;
    stream.onFrame((frame) => {
      if (frame === null) fail("it closed the stream without a response");
      else if (frame.length > 0) fail(Buffer.from(frame.subarray(0, REASON_BYTES_MAX)).toString());
      else if (++confirmed === frames.length) resolve({ kind: "enforced" });
    });
    stream.onBroken((error) => fail(errorText(error)));
    for (const frame of frames) await stream.send(frame);
    stream.finish();
    return await promise;
  } catch (error) {
    return { kind: "failed", reason: errorText(error) };
  } finally {
    clearTimeout(deadline);
  }
}

/** Number of concurrent handshakes, which one core completes well within the timeout. */
const BATCH = 256;
const TIMEOUT_MS = 3_000;
const REASON_BYTES_MAX = 300;
