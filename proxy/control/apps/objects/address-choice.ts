/** Chooses one of the addresses of a service's DNS name. */
import { connect } from "node:net";
import { isLoopbackHost } from "#base/net/host-port.ts";

/**
 * Keeps the current address for as long as the answer includes it. The exception is a name with several
 * loopback addresses, such as `localhost`, because an app often listens on only IPv4 or IPv6. It moves to
 * an address that accepts a connection if the current one does not. Never rejects.
 */
export async function chooseAddress(
  answer: readonly [string, ...string[]],
  { port, ip: current }: { readonly port: number; readonly ip?: string | undefined },
): Promise<string> {
  const preferred = current !== undefined && answer.includes(current) ? current : answer[0];
  if (staysAt(preferred, answer)) return preferred;
  for (const ip of [...new Set([preferred, ...answer])].slice(0, PROBED_MAX)) {
    if (await isListening(ip, port)) return ip;
  }
  return preferred;
}

/** Returns whether `chooseAddress` keeps an address without a probe. */
export function staysAt(ip: string, answer: readonly string[]): boolean {
  return answer.includes(ip) && (answer.length === 1 || !answer.every(isLoopbackHost));
}

/** A loopback connection times out only if the listener's queue is full, so that counts as listening. */
function isListening(host: string, port: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const socket = connect({ host, port, timeout: PROBE_TIMEOUT_MS });
  socket.on("connect", () => resolve(true)).on("timeout", () => resolve(true));
  socket.on("error", () => resolve(false));
  return promise.finally(() => socket.destroy());
}

const PROBED_MAX = 4;
const PROBE_TIMEOUT_MS = 250;
