/** Lets `patina explain`, which runs on the table thread, look up a URL in the data-plane caches. */
import { randomUUID } from "node:crypto";
import { BroadcastChannel } from "node:worker_threads";
import { sendToChannel } from "./named-channel.ts";

export interface Probe {
  readonly app: string;
  readonly url: string;
}

/** The remaining lifetime in seconds of each of a thread's entries for the URL. It is negative if stale. */
type Lifetimes = readonly number[];

/** Responds to probes for as long as the thread runs. */
export function serveProbes(lookUp: (probe: Probe) => Lifetimes): void {
  const channel = new BroadcastChannel(CHANNEL_NAME);
  channel.addEventListener("message", (event) => {
    const { replyTo, ...probe } = (event as MessageEvent).data as Probe & { replyTo: string };
    sendToChannel(replyTo, lookUp(probe));
  });
  channel.unref();
}

/** Describes what a request for the URL would find. */
export async function describeEntries(probe: Probe, threads: number): Promise<string> {
  const replies = await collectReplies(probe, threads);
  const lifetimes = replies.flat();
  if (lifetimes.length === 0) return "miss, because no response is stored";
  const seconds = lifetimes.reduce((most, one) => Math.max(most, one));
  if (seconds <= 0) return `the stored response has been stale for ${Math.abs(seconds)} s`;
  const fresh = replies.filter((reply) => reply.some((one) => one > 0)).length;
  return `hit on ${fresh} of ${threads} threads if the variant matches, fresh for ${seconds} s`;
}

async function collectReplies(probe: Probe, threads: number): Promise<Lifetimes[]> {
  const replyTo = randomUUID();
  const inbox = new BroadcastChannel(replyTo);
  const replies: Lifetimes[] = [];
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = setTimeout(resolve, REPLY_MS);
  inbox.addEventListener("message", (event) => {
    if (replies.push((event as MessageEvent).data as Lifetimes) === threads) resolve();
  });
  sendToChannel(CHANNEL_NAME, { ...probe, replyTo });
  await promise;
  clearTimeout(timer);
  inbox.close();
  return replies;
}

const CHANNEL_NAME = "patina-cache-probes";
/** A thread that has not served an app with the cache yet has no cache, and does not reply. */
const REPLY_MS = 250;
