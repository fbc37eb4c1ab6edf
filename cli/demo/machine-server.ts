/**
 * A demo machine: an HTTP server, run as a separate process, that responds with its ID and region.
 *
 * Its arguments are the machine ID, region and port. It prints `ready` to stdout once it is
 * listening. After `PUT /status/500`, it responds to all requests with that status. `/front-page` may
 * be cached, and has a new edition each time. `/download` sends 5 MiB in four seconds.
 *
 * Two further arguments limit its capacity: the number of workers, and the milliseconds for which a
 * request occupies a worker.
 */
import { createServer, type ServerResponse } from "node:http";

const [machineId = "", region = "", port = "0", workers = "0", serviceMs = "0"] =
  process.argv.slice(2);
/** Times at which the workers will have finished their queued requests, earliest first. */
const freeAtMs = Array.from({ length: Number(workers) }, () => 0);
let status = 200;
let edition = 0;
const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
  request.resume();
  if (request.url === "/download") return sendDownload(response);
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
  if (freeAtMs.length === 0) response.end(body);
  else queueResponse(response, body);
});
server.listen(Number(port), "127.0.0.1", () => process.stdout.write("ready\n"));
process.on("SIGTERM", () => {
  server.close();
  server.closeAllConnections();
});

function sendDownload(response: ServerResponse): void {
  const chunk = Buffer.alloc(65_536);
  let chunksLeft = 80;
  response.writeHead(200, { "content-length": chunksLeft * chunk.length, "x-machine": machineId });
  const timer = setInterval(() => {
    response.write(chunk);
    chunksLeft -= 1;
    if (chunksLeft > 0) return;
    clearInterval(timer);
    response.end();
  }, 50);
  response.on("close", () => clearInterval(timer));
}

function queueResponse(response: ServerResponse, body: string): void {
  const nowMs = performance.now();
  const doneAtMs = Math.max(nowMs, freeAtMs.shift() ?? 0) + Number(serviceMs);
  freeAtMs.push(doneAtMs);
  setTimeout(() => response.end(body), doneAtMs - nowMs).unref();
}
