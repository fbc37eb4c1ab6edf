/** An HTTP/1.1 upstream for the tests of HTTP/2 clients. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { onTestFinished } from "vitest";
import type { Upstream } from "./edge.ts";

/** One MiB of data, patterned so that a lost, repeated or reordered frame is detected. */
export const BODY: Buffer = Buffer.from(new Uint32Array(262_144).map((_, at) => at).buffer);

/**
 * Starts the app for the current test. `/body` responds with `BODY`, `/echo` with the request's body, and
 * `/unauthorized` with 401 before it reads the request. Any other path gets "hello".
 */
export async function startEchoApp(): Promise<Upstream> {
  // `nghttp --continuation` sends more header bytes than Node accepts by default.
  const server = createServer(
    { keepAliveTimeout: 0, maxHeaderSize: 65_536 },
    (request, response) => {
      if (request.url === "/unauthorized")
        return void response.writeHead(401).end("log in first\n");
      const chunks: Buffer[] = [];
      request.on("data", (chunk: Buffer) => chunks.push(chunk));
      request.on("end", () => {
        if (request.url === "/echo") response.end(Buffer.concat(chunks));
        else response.end(request.url === "/body" ? BODY : "hello");
      });
    },
  );
  onTestFinished(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { port: (server.address() as AddressInfo).port, protocol: "http" };
}
