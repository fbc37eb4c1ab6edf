/**
 * Delivers removals to the gossip ports of hosts, from a process that is not a member. Each removal is
 * one frame of a bidirectional stream, to which the host responds with an empty frame once it enforces the
 * removal, or with the reason why it does not. A query is one frame too, and so is its response.
 */
import { errorText } from "#base/errors.ts";
import type { Address } from "../../types.ts";
import type { QuicBiStream } from "../quic/streams/bi-stream.ts";
import type { BackendOptions } from "../quic/options.ts";
import { QuicTransport } from "../quic/quic-transport.ts";
import type { TransportCertificates } from "./certificate-check.ts";

export type DeliveryOutcome = { readonly kind: "enforced" } | Failure;
export type QueryOutcome = { readonly kind: "responded"; readonly text: string } | Failure;

type Failure = { readonly kind: "failed"; readonly reason: string };

/** Sends at least one frame to each of the hosts of one cluster, and returns the outcomes in order. */
export async function deliverRemovals(
  targets: readonly Address[],
  frames: readonly Uint8Array[],
  certificates: TransportCertificates,
  backend: BackendOptions,
): Promise<DeliveryOutcome[]> {
  return await contactAll(targets, { certificates, backend }, (transport, target) => {
    let confirmed = 0;
    return exchange<DeliveryOutcome>(transport, target, frames, (frame) => {
      if (frame.length === 0) return ++confirmed === frames.length ? { kind: "enforced" } : null;
      return { kind: "failed", reason: frame.toString("utf8", 0, REASON_BYTES_MAX) };
    });
  });
}

/** Sends a query to each of the hosts of one cluster, and returns the outcomes in order. */
export async function queryMembers(
  targets: readonly Address[],
  query: Uint8Array,
  certificates: TransportCertificates,
  backend: BackendOptions,
): Promise<QueryOutcome[]> {
  const read = (frame: Buffer): QueryOutcome => ({ kind: "responded", text: frame.toString() });
  return await contactAll(targets, { certificates, backend }, (transport, target) =>
    exchange(transport, target, [query], read),
  );
}

async function contactAll<T>(
  targets: readonly Address[],
  { certificates, backend }: { certificates: TransportCertificates; backend: BackendOptions },
  contact: (transport: QuicTransport, target: Address) => Promise<T>,
): Promise<T[]> {
  const batches = Array.from({ length: Math.ceil(targets.length / BATCH) }, (_, index) =>
    targets.slice(index * BATCH, (index + 1) * BATCH),
  );
  const outcomes: T[] = [];
  for (const batch of batches) {
    const local = batch.some((target) => target.startsWith("[")) ? "[::]:0" : "0.0.0.0:0";
    const ignore = (): void => undefined;
    const transport = await QuicTransport.open(
      { ...backend, local, certificates, connectTimeoutMs: TIMEOUT_MS, deliversRemovals: true },
      { datagram: ignore, uniFrames: ignore, rtt: ignore, connection: ignore, biStream: ignore },
    );
    outcomes.push(...(await Promise.all(batch.map((one) => contact(transport, one)))));
    await transport.close();
  }
  return outcomes;
}

/** `read` returns the outcome, or null to wait for a further frame. */
async function exchange<T>(
  transport: QuicTransport,
  target: Address,
  frames: readonly Uint8Array[],
  read: (frame: Buffer) => T | null,
): Promise<T | Failure> {
  const { promise, resolve } = Promise.withResolvers<T | Failure>();
  const fail = (reason: string): void => resolve({ kind: "failed", reason });
  const deadline = setTimeout(() => fail("no response"), 2 * TIMEOUT_MS);
  try {
    const stream = (await transport.openBi(target)) as QuicBiStream;
    if (!stream.isForRemovals) return { kind: "failed", reason: "it does not support removals" };
    stream.onFrame((frame) => {
      if (frame === null) return fail("it closed the stream without a response");
      const outcome = read(Buffer.from(frame));
      if (outcome !== null) resolve(outcome);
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
