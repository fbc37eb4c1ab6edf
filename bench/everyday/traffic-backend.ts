/**
 * The backend of the traffic kinds, an ordinary Node server. It responds with 400 to a request whose cookies or
 * body differ from those that were sent. It prints its port once it is listening.
 */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { EVENT_INTERVAL_MS, EVENTS, type Exchange, EXCHANGES } from "./traffic-kinds.ts";

function serve(request: IncomingMessage, response: ServerResponse): void {
  const exchange = EXCHANGE_BY_PATH.get(request.url ?? "");
  if (exchange === undefined) return void response.writeHead(404).end();
  const expected = exchange.requestBody ?? NO_BYTES;
  let isIntact = request.headers.cookie === exchange.cookies?.join("; ");
  let length = 0;
  request.on("data", (bytes: Buffer) => {
    isIntact &&= bytes.equals(expected.subarray(length, length + bytes.length));
    length += bytes.length;
  });
  request.on("end", () => {
    if (!isIntact || length !== expected.length) return void response.writeHead(400).end();
    response.setHeader("content-type", exchange.contentType);
    if (exchange.setCookies !== undefined) response.setHeader("set-cookie", exchange.setCookies);
    if (request.url === "/events") sendEvents(response);
    else response.end(exchange.responseBody);
  });
}

function sendEvents(response: ServerResponse): void {
  let count = 0;
  const timer = setInterval(() => {
    response.write(EVENTS[count++]);
    if (count < EVENTS.length) return;
    clearInterval(timer);
    response.end();
  }, EVENT_INTERVAL_MS);
}

const EXCHANGE_BY_PATH = new Map<string, Exchange>(Object.entries(EXCHANGES));
const NO_BYTES = Buffer.alloc(0);

const server = createServer({ keepAliveTimeout: 0 }, serve);
server.listen({ port: 0, host: "127.0.0.1", backlog: 4_096 }, () => {
  process.stdout.write(`${(server.address() as AddressInfo).port}\n`);
});
