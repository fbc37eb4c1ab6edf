/** Sends single messages to threads that listen on a `BroadcastChannel`. */
import { BroadcastChannel } from "node:worker_threads";

/** Closes the channel immediately, because an open one would also receive other senders' messages. */
export function sendToChannel(name: string, message: unknown): void {
  const channel = new BroadcastChannel(name);
  channel.postMessage(message);
  channel.close();
}
