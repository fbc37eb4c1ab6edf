/** Reads the body of a request to a signer, or of its response, up to a size limit. */
import type { IncomingMessage } from "node:http";

/** Returns the body as text, or null as soon as it is known to exceed `bytesMax`. */
export async function readBody(message: IncomingMessage, bytesMax: number): Promise<string | null> {
  if (Number(message.headers["content-length"]) > bytesMax) return null;
  const chunks: Buffer[] = [];
  let bytes = 0;
  // The connection stays open after an early return, so that a server can still respond.
  for await (const chunk of message.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes > bytesMax) return null;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}
