/** Lets `patina explain`, which runs on the table thread, look up a URL through a data-plane thread. */
import { randomUUID } from "node:crypto";
import { openBroadcastChannel } from "#base/broadcast-channel.ts";
import { withinLimit } from "#base/time-limit.ts";

export interface Probe {
  readonly app: string;
  readonly url: string;
}

/** The remaining lifetime in seconds of each of the URL's entries. It is negative if the entry is stale. */
type Lifetimes = readonly number[];

/** Responds to probes for as long as the thread runs. */
export function serveProbes(lookUp: (probe: Probe) => Lifetimes): void {
  const channel = openBroadcastChannel(CHANNEL_NAME);
  channel.addEventListener("message", (event) => {
    const { replyTo, ...probe } = (event as MessageEvent).data as Probe & { replyTo: string };
    sendToChannel(replyTo, lookUp(probe));
  });
  channel.unref();
}

/** Describes what a request for the URL would find. */
export async function describeEntries(probe: Probe): Promise<string> {
  const lifetimes = await firstReplyTo(probe);
  if (lifetimes.length === 0) return "miss, because no response is stored";
  const seconds = Math.max(...lifetimes);
  if (seconds <= 0) return `the stored response has been stale for ${Math.abs(seconds)} s`;
  return `hit if the variant matches, fresh for ${seconds} s`;
}

async function firstReplyTo(probe: Probe): Promise<Lifetimes> {
  const replyTo = randomUUID();
  const inbox = openBroadcastChannel(replyTo);
  const { promise, resolve } = Promise.withResolvers<Lifetimes>();
  inbox.addEventListener("message", (event) => resolve((event as MessageEvent).data as Lifetimes));
  sendToChannel(CHANNEL_NAME, { ...probe, replyTo });
  const lifetimes = await withinLimit(promise, REPLY_MS, []);
  inbox.close();
  return lifetimes;
}

/** Closes the channel immediately, because an open one would also receive other senders' messages. */
function sendToChannel(name: string, message: unknown): void {
  const channel = openBroadcastChannel(name);
  channel.postMessage(message);
  channel.close();
}

const CHANNEL_NAME = "patina-cache-probes";
/** A thread that has not served an app with the cache yet has no cache, and does not reply. */
const REPLY_MS = 250;
