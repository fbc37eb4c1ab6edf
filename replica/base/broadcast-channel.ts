/**
 * Opens a `BroadcastChannel` that dispatches plain events with a `data` property.
 *
 * Node's channel creates a `MessageEvent` for each message, even without a listener. That class is part of
 * `fetch`, so the first message loads an HTTP client, HTTP/2 and web streams, which use 3 MiB per thread.
 * No public API avoids that, so this module replaces an internal listener of the pinned Node.
 */
import { BroadcastChannel, MessagePort } from "node:worker_threads";

export function openBroadcastChannel(name: string): BroadcastChannel {
  const channel = new BroadcastChannel(name);
  const keys = Object.getOwnPropertySymbols(channel);
  const portKey = keys.find(({ description }) => description === "kHandle");
  const listenerKey = keys.find(({ description }) => description === "kOnMessage");
  const port: unknown = portKey && Reflect.get(channel, portKey);
  // On a Node with other internals, the channel works unchanged, and this module's test fails.
  if (listenerKey === undefined || !(port instanceof MessagePort)) return channel;
  const dispatch = (data: unknown): void => {
    channel.dispatchEvent(Object.assign(new Event("message"), { data }));
  };
  port.on("message", dispatch);
  port.off("message", Reflect.get(channel, listenerKey) as typeof dispatch);
  // `close` removes the listener that it finds here.
  Reflect.set(channel, listenerKey, dispatch);
  return channel;
}
