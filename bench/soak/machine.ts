/**
 * An upstream server of the soak benchmark, which listens on a loopback address that no earlier one has used.
 *
 * `?bytes=N` pads a response and `?ms=N` delays it. `/cached` is cacheable, `/stream` responds slowly,
 * `/reset` resets the connection or stream, and a WebSocket echoes its messages.
 */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import * as http2 from "node:http2";
import { type AddressInfo, Server } from "node:net";
import type { Writable } from "node:stream";
import { WebSocketServer } from "ws";

export interface SoakMachine {
  readonly address: string;
  readonly protocol: "http" | "h2c";
  /** Stops listening. Open connections remain, because the edge must close them. */
  close(): void;
}

const webSockets = new WebSocketServer({ noServer: true });
let started = 0;

export async function startSoakMachine(protocol: SoakMachine["protocol"]): Promise<SoakMachine> {
  started += 1;
  const host = `127.${1 + (started >> 15)}.${(started >> 7) & 255}.${1 + (started & 127)}`;
  const server: Server = protocol === "h2c" ? http2.createServer(respond) : createHttpServer();
  await once(server.listen(0, host), "listening");
  const address = `${host}:${(server.address() as AddressInfo).port}`;
  // The `close` of an HTTP server would also close its idle connections.
  return { address, protocol, close: () => void Server.prototype.close.call(server) };
}

function createHttpServer(): Server {
  return createServer({ keepAliveTimeout: 0 }, respond).on("upgrade", (request, socket, head) => {
    webSockets.handleUpgrade(request, socket, head, (peer) => {
      peer.on("error", () => peer.terminate()).on("message", (data) => peer.send(data));
    });
  });
}

function respond(
  request: IncomingMessage | http2.Http2ServerRequest,
  response: ServerResponse | http2.Http2ServerResponse,
): void {
  const { pathname, searchParams } = new URL(request.url ?? "/", "http://machine");
  const body: Writable = response;
  // Clients abort requests on purpose.
  request.on("error", () => body.destroy());
  if (pathname === "/reset") {
    if ("stream" in request) request.stream.close(http2.constants.NGHTTP2_INTERNAL_ERROR);
    else request.socket.resetAndDestroy();
  } else if (pathname === "/stream") {
    const timer = setInterval(() => body.write(Buffer.alloc(2_000)), 50);
    body.on("close", () => clearInterval(timer));
  } else {
    response.setHeader("content-type", "text/plain");
    if (pathname === "/cached") response.setHeader("cache-control", "max-age=30");
    const end = (): void => void body.end(Buffer.alloc(Number(searchParams.get("bytes"))));
    request.resume().on("end", () => setTimeout(end, Number(searchParams.get("ms"))));
  }
}
