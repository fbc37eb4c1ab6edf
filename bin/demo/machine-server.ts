/**
 * A customer's machine: a real HTTP server in a process of its own that says who it is.
 *
 * Arguments: machine id, region, port. Prints `ready` on standard output once it listens.
 * `PUT /status/500` has it answer with that status from then on.
 */
import { createServer } from "node:http";

const [machineId = "", region = "", port = "0"] = process.argv.slice(2);
let status = 200;
const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
  request.resume();
  const wanted = request.method === "PUT" ? /^\/status\/(200|500)$/.exec(request.url ?? "") : null;
  if (wanted !== null) status = Number(wanted[1]);
  const body = JSON.stringify({ machine: machineId, region, path: request.url });
  response.writeHead(status, {
    "content-type": "application/json",
    "content-length": Buffer.byteLength(body),
    "x-machine": machineId,
  });
  response.end(body);
});
server.listen(Number(port), "127.0.0.1", () => process.stdout.write("ready\n"));
process.on("SIGTERM", () => {
  server.close();
  server.closeAllConnections();
});
