/**
 * Serves 1 KiB, 1 MiB at `/large`, or an endless body at `/endless`: `node machine.ts POOLED_PORT CLOSING_PORT`.
 * The second port closes each connection after one response. The status is 500 if a request has not used the
 * path in its hostname. An upgrade is echoed.
 */
import { once } from "node:events";
import { createServer } from "node:http";

const [SMALL, LARGE] = [Buffer.alloc(2 ** 10), Buffer.alloc(2 ** 20)];

for (const [at, port] of process.argv.slice(2).entries()) {
  const server = createServer({ keepAliveTimeout: 0 }, ({ url, headers, socket }, response) => {
    const mode = socket.remoteAddress === "127.0.0.1" ? "relayed" : "direct";
    if (headers.host?.startsWith(mode) !== true) response.statusCode = 500;
    if (at > 0) response.setHeader("connection", "close");
    if (url === "/endless") response.on("drain", () => response.write(LARGE)).write(LARGE);
    else response.end(url === "/large" ? LARGE : SMALL);
  });
  server.on("upgrade", (_request, socket) => {
    socket.write(
      "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n",
    );
    socket.on("error", () => socket.destroy()).pipe(socket);
  });
  await once(server.listen(Number(port), "0.0.0.0"), "listening");
}
process.stdout.write("ready\n");
