/**
 * A demo machine: an HTTP server, run as a separate process, that responds with its ID and region.
 *
 * Its arguments are the machine ID, region and port. It prints `ready` to stdout once it is
 * listening. After `PUT /status/500`, it responds to all requests with that status. `/front-page` may
 * be cached, and has a new edition each time.
 */
import { createServer } from "node:http";

const [machineId = "", region = "", port = "0"] = process.argv.slice(2);
let status = 200;
let edition = 0;
const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
  request.resume();
  const wanted = request.method === "PUT" ? /^\/status\/(200|500)$/.exec(request.url ?? "") : null;
  if (wanted !== null) status = Number(wanted[1]);
  const body = JSON.stringify({ machine: machineId, region, path: request.url });
  response.writeHead(status, {
    "content-type": "application/json",
    "content-length": Buffer.byteLength(body),
    "x-machine": machineId,
    ...(request.url === "/front-page" && {
      "cache-control": "max-age=600",
      "x-edition": ++edition,
    }),
  });
  response.end(body);
});
server.listen(Number(port), "127.0.0.1", () => process.stdout.write("ready\n"));
process.on("SIGTERM", () => {
  server.close();
  server.closeAllConnections();
});
