/**
 * Runs all machines of one worker host: `node machine-host.ts IP CONTROL_IP CONTROL_PORT`.
 *
 * Each machine is an HTTP server that names itself, its app and its region in its responses. The benchmark
 * controls them by posting a list of machines to `/ACTION` on the control port.
 */
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { Socket } from "node:net";
import { json } from "node:stream/consumers";
import { type Machine, MACHINE_TIME_MS, SLOW_MACHINE_TIME_MS } from "./topology.ts";

export type MachineAction = "start" | "stop" | "crash" | "slow" | "heal";

interface Running {
  readonly server: Server;
  readonly sockets: Set<Socket>;
  timeMs: number;
}

const [ip = "", controlIp = "", controlPort] = process.argv.slice(2);
const runningById = new Map<string, Running>();
const ACTIONS: Readonly<Record<MachineAction, (machine: Machine) => unknown>> = {
  start,
  stop,
  crash,
  slow: ({ id }) => (runningById.get(id)!.timeMs = SLOW_MACHINE_TIME_MS),
  heal: ({ id }) => (runningById.get(id)!.timeMs = MACHINE_TIME_MS),
};

const control = createServer((request, response) => {
  const action = ACTIONS[request.url?.slice(1) as MachineAction];
  void json(request)
    .then((machines) => Promise.all((machines as Machine[]).map(action)))
    .then(() => response.end());
});
await once(control.listen(Number(controlPort), controlIp), "listening");
process.stdout.write("ready\n");

async function start({ id, app, region, port }: Machine): Promise<void> {
  const headers = { "x-machine": id, "x-app": String(app), "x-region": region };
  // Without a keep-alive timeout, only the proxy decides how long it pools a connection.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    request.resume();
    setTimeout(() => {
      if (!server.listening) response.setHeader("connection", "close");
      response.setHeaders(new Map(Object.entries(headers))).end("ok");
    }, running.timeMs);
  });
  const running: Running = { server, sockets: new Set(), timeMs: MACHINE_TIME_MS };
  server.on("connection", (socket) => {
    running.sockets.add(socket.once("close", () => running.sockets.delete(socket)));
  });
  runningById.set(id, running);
  await once(server.listen(port, ip), "listening");
}

/** Stops accepting connections, and finishes the requests in flight. */
async function stop({ id }: Machine): Promise<void> {
  const server = runningById.get(id)?.server;
  runningById.delete(id);
  if (server !== undefined) await once(server.close(), "close");
}

/** Closes the port and all connections, as the kernel does when a process dies. */
function crash({ id }: Machine): void {
  const { server, sockets } = runningById.get(id)!;
  runningById.delete(id);
  server.close();
  for (const socket of sockets) socket.destroy();
}
