/**
 * Sends frames to peers in priority order, within a byte budget and bounded queues. Both broadcast
 * methods use it. They decide what is sent to which peer, and how often.
 *
 * Each peer has a lane of three FIFO queues, one per priority. Urgent frames are sent immediately
 * on a separate stream and may borrow from the budget. An ordinary frame to an idle peer is also
 * sent immediately, but the frames after it wait `coalesceMs` to share a stream. Bursts are thus
 * batched without delaying isolated changes.
 */
import type { Address } from "../../types.ts";
import type { TokenBucket } from "./token-bucket.ts";
import type { BroadcastConfig, BroadcastDropReason, BroadcastOutput } from "./types.ts";

/** Priority of a frame: 0 is urgent, 1 is ordinary, and 2 is sent last and dropped first. */
export type FramePriority = 0 | 1 | 2;

/** A queued frame. Callers may add their own fields. Frames are compared by object identity. */
export interface QueuedFrame {
  readonly payload: Uint8Array;
}

/** Frames that were removed from one peer's send queues. */
export interface FramesOfPeer<Frame> {
  readonly target: Address;
  readonly frames: readonly Frame[];
}

/**
 * The settings of `BroadcastConfig` that concern sending. `backlogBytesMax` counts a frame once for
 * each peer for which it waits.
 */
export type SendLimits = Pick<
  BroadcastConfig,
  | "flushBytes"
  | "coalesceMs"
  | "laneBytesMax"
  | "backlogBytesMax"
  | "inFlightMax"
  | "laneInFlightMax"
>;

export class SendScheduler<Frame extends QueuedFrame> {
  readonly stats = {
    transmissions: 0,
    transmissionsFailed: 0,
    framesSent: 0,
    bytesSent: 0,
    urgentFramesSent: 0,
    rateLimited: 0,
    dropped: 0,
  };
  readonly #limits: SendLimits;
  readonly #bucket: TokenBucket;
  readonly #laneByAddress = new Map<Address, Lane<Frame>>();
  /** Per-peer queues with queued frames, least recently served first. */
  readonly #busyLanes = new Set<Lane<Frame>>();
  readonly #transmissionById = new Map<number, Transmission<Frame>>();
  readonly #dropped = new Map<BroadcastDropReason, number>();
  #lastId = 0;
  #waiting = 0;
  #waitingBytes = 0;
  #urgentOutbox: BroadcastOutput[] = [];
  #outbox: BroadcastOutput[] = [];

  constructor(limits: SendLimits, bucket: TokenBucket) {
    this.#limits = limits;
    this.#bucket = bucket;
  }

  /** Number of queued frames, counting a frame once per peer. */
  get waiting(): number {
    return this.#waiting;
  }

  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  /** Number of streams whose send has not completed. */
  get inFlight(): number {
    return this.#transmissionById.size;
  }

  /**
   * Queues a frame for `flush` to send. The frame must not already be queued for this peer. Returns
   * the frames that were dropped from the same peer's queues to make space: the oldest of the
   * lowest priority, which may be the new frame itself. Urgent frames are dropped only if the total
   * backlog across all peers is full.
   */
  push(target: Address, frame: Frame, priority: FramePriority): Frame[] {
    const lane = this.#lane(target);
    lane.queues[priority].add(frame);
    this.#busyLanes.add(lane);
    this.#waiting += 1;
    this.#waitingBytes += frame.payload.length;
    if (priority !== 0) lane.ordinaryBytes += frame.payload.length;
    const dropped: Frame[] = [];
    while (lane.ordinaryBytes > this.#limits.laneBytesMax) {
      dropped.push(...this.#dropOldest(lane, "lane-full"));
    }
    if (this.#waitingBytes > this.#limits.backlogBytesMax) {
      dropped.push(...this.#dropOldest(lane, "backlog-full"));
    }
    return dropped;
  }

  /** Lets the next `flush` send the queued frames without waiting for `coalesceMs`. */
  skipCoalescing(): void {
    for (const lane of this.#busyLanes) lane.notBeforeMs = Number.NEGATIVE_INFINITY;
  }

  /** Removes a frame from a peer's queues, regardless of its priority. */
  remove(target: Address, frame: Frame): void {
    const lane = this.#laneByAddress.get(target);
    if (lane !== undefined) this.#takeOut(lane, frame);
  }

  /** Counts a dropped frame. Callers also use this for frames that they drop themselves. */
  countDrop(reason: BroadcastDropReason): void {
    this.stats.dropped += 1;
    this.#dropped.set(reason, (this.#dropped.get(reason) ?? 0) + 1);
  }

  /** Drops and returns the frames queued for peers that are not in `addresses`. */
  retain(addresses: { has(address: Address): boolean }): FramesOfPeer<Frame>[] {
    const gone: FramesOfPeer<Frame>[] = [];
    for (const lane of this.#laneByAddress.values()) {
      if (addresses.has(lane.target)) continue;
      this.#laneByAddress.delete(lane.target);
      this.#busyLanes.delete(lane);
      const frames = lane.queues.flatMap((queue) => [...queue]);
      for (const frame of frames) {
        this.#takeOut(lane, frame);
        this.countDrop("peer-gone");
      }
      gone.push({ target: lane.target, frames });
    }
    return gone;
  }

  /**
   * Records the result of a stream and returns its frames, or null if no such stream is in flight.
   */
  finish(id: number, ok: boolean): FramesOfPeer<Frame> | null {
    const transmission = this.#transmissionById.get(id);
    if (transmission === undefined) return null;
    this.#transmissionById.delete(id);
    const { lane, frames } = transmission;
    lane.inFlight -= 1;
    if (!ok) this.stats.transmissionsFailed += 1;
    return { target: lane.target, frames };
  }

  /**
   * Fails and returns the streams whose result timed out, so that they do not occupy in-flight
   * slots forever.
   */
  expire(nowMs: number): FramesOfPeer<Frame>[] {
    const expired: FramesOfPeer<Frame>[] = [];
    for (const [id, { expiresMs }] of this.#transmissionById) {
      if (expiresMs > nowMs) break;
      const lost = this.finish(id, false);
      if (lost !== null) expired.push(lost);
    }
    return expired;
  }

  /**
   * Sends all frames that the limits allow. `onSend` is called for each stream before the next one
   * is considered.
   */
  flush(nowMs: number, onSend?: (sent: FramesOfPeer<Frame>) => void): void {
    const send = (lane: Lane<Frame>, isUrgent: boolean): void => {
      const frames = this.#send(lane, { isUrgent, nowMs });
      onSend?.({ target: lane.target, frames });
    };
    for (const lane of this.#busyLanes) {
      while (lane.queues[0].size > 0 && this.#canSendUrgent(nowMs)) send(lane, true);
    }
    for (const lane of this.#busyLanes) {
      if (isEmpty(lane)) this.#busyLanes.delete(lane);
      if (!this.#isReady(lane, nowMs)) continue;
      if (!this.#bucket.isOpen(nowMs)) {
        this.stats.rateLimited += 1;
        break;
      }
      send(lane, false);
      lane.notBeforeMs = nowMs + this.#limits.coalesceMs;
      // Move the lane to the end of the set, so that lanes are served round-robin.
      this.#busyLanes.delete(lane);
      if (!isEmpty(lane)) this.#busyLanes.add(lane);
    }
  }

  /** Returns the pending outputs: urgent sends, then ordinary sends, then drop counts. */
  drain(): BroadcastOutput[] {
    if (this.#urgentOutbox.length + this.#outbox.length + this.#dropped.size === 0) return [];
    const outputs = [...this.#urgentOutbox, ...this.#outbox];
    for (const [reason, count] of this.#dropped) outputs.push({ kind: "drop", reason, count });
    this.#urgentOutbox = [];
    this.#outbox = [];
    this.#dropped.clear();
    return outputs;
  }

  deadlineMs(): number {
    let deadline = Number.POSITIVE_INFINITY;
    for (const { expiresMs } of this.#transmissionById.values()) {
      deadline = expiresMs;
      break;
    }
    if (this.inFlight >= this.#limits.inFlightMax) return deadline;
    for (const lane of this.#busyLanes) deadline = Math.min(deadline, this.#laneDeadlineMs(lane));
    return deadline;
  }

  #lane(target: Address): Lane<Frame> {
    const known = this.#laneByAddress.get(target);
    if (known !== undefined) return known;
    const lane: Lane<Frame> = {
      target,
      queues: [new Set(), new Set(), new Set()],
      ordinaryBytes: 0,
      inFlight: 0,
      notBeforeMs: Number.NEGATIVE_INFINITY,
    };
    this.#laneByAddress.set(target, lane);
    return lane;
  }

  #takeOut(lane: Lane<Frame>, frame: Frame): void {
    const priority = lane.queues.findIndex((queue) => queue.delete(frame));
    if (priority < 0) return;
    this.#waiting -= 1;
    this.#waitingBytes -= frame.payload.length;
    if (priority > 0) lane.ordinaryBytes -= frame.payload.length;
  }

  /**
   * Drops a peer's oldest frame of the lowest priority. Returns an empty array if none is queued.
   */
  #dropOldest(lane: Lane<Frame>, reason: BroadcastDropReason): Frame[] {
    for (const queue of lane.queues.toReversed()) {
      for (const oldest of queue) {
        this.#takeOut(lane, oldest);
        this.countDrop(reason);
        return [oldest];
      }
    }
    return [];
  }

  #canSendUrgent(nowMs: number): boolean {
    return this.inFlight < this.#limits.inFlightMax && this.#bucket.isOpenForBorrowing(nowMs);
  }

  /** Whether an ordinary stream can be sent to this peer, ignoring the byte budget. */
  #isReady(lane: Lane<Frame>, nowMs: number): boolean {
    if (!hasOrdinary(lane) || lane.inFlight >= this.#limits.laneInFlightMax) return false;
    if (this.inFlight >= this.#limits.inFlightMax) return false;
    return lane.ordinaryBytes >= this.#limits.flushBytes || nowMs >= lane.notBeforeMs;
  }

  #laneDeadlineMs(lane: Lane<Frame>): number {
    if (lane.queues[0].size > 0) return this.#bucket.opensForBorrowingAtMs();
    if (!hasOrdinary(lane) || lane.inFlight >= this.#limits.laneInFlightMax) {
      return Number.POSITIVE_INFINITY;
    }
    const opensMs = this.#bucket.opensAtMs();
    const isFull = lane.ordinaryBytes >= this.#limits.flushBytes;
    return isFull ? opensMs : Math.max(opensMs, lane.notBeforeMs);
  }

  #send(
    lane: Lane<Frame>,
    { isUrgent, nowMs }: { readonly isUrgent: boolean; readonly nowMs: number },
  ): readonly Frame[] {
    const taken = this.#takeStream(lane, isUrgent);
    const frames = taken.map(({ payload }) => payload);
    const bytes = frames.reduce((sum, frame) => sum + frame.length, 0);
    this.#bucket.take(bytes);
    this.stats.transmissions += 1;
    this.stats.framesSent += frames.length;
    this.stats.bytesSent += bytes;
    if (isUrgent) this.stats.urgentFramesSent += frames.length;
    this.#lastId += 1;
    const id = this.#lastId;
    lane.inFlight += 1;
    this.#transmissionById.set(id, {
      lane,
      frames: taken,
      expiresMs: nowMs + SEND_RESULT_TIMEOUT_MS,
    });
    const outbox = isUrgent ? this.#urgentOutbox : this.#outbox;
    outbox.push({ kind: "send", id, target: lane.target, frames, isUrgent });
    return taken;
  }

  /** Removes the frames for one stream: as many as fit in `flushBytes`, but at least one. */
  #takeStream(lane: Lane<Frame>, isUrgent: boolean): readonly Frame[] {
    const taken: Frame[] = [];
    let bytes = 0;
    const [urgent, ...ordinary] = lane.queues;
    for (const queue of isUrgent ? [urgent] : ordinary) {
      for (const frame of queue) {
        bytes += frame.payload.length;
        if (taken.length > 0 && bytes > this.#limits.flushBytes) return taken;
        taken.push(frame);
        this.#takeOut(lane, frame);
      }
    }
    return taken;
  }
}

/** The send queues of one peer. */
interface Lane<Frame> {
  readonly target: Address;
  /** One queue per priority. */
  readonly queues: readonly [Set<Frame>, Set<Frame>, Set<Frame>];
  /** Total payload size of the queued frames, excluding urgent ones. */
  ordinaryBytes: number;
  /** Number of streams whose send has not completed. */
  inFlight: number;
  /**
   * Earliest time at which the next ordinary stream may be sent, unless it has reached
   * `flushBytes`.
   */
  notBeforeMs: number;
}

interface Transmission<Frame> {
  readonly lane: Lane<Frame>;
  readonly frames: readonly Frame[];
  readonly expiresMs: number;
}

function isEmpty<Frame>({ queues }: Lane<Frame>): boolean {
  return queues.every((queue) => queue.size === 0);
}

function hasOrdinary<Frame>({ queues }: Lane<Frame>): boolean {
  return queues[1].size > 0 || queues[2].size > 0;
}

/**
 * Timeout for a send result. It exceeds the transport's 5 s timeout, so it expires only if the
 * driver fails to report a result.
 */
const SEND_RESULT_TIMEOUT_MS = 15_000;
