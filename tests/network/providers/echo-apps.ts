/**
 * Runs a server for each protocol: `node echo-apps.ts NAME SERVICES_JSON`. Each responds with `NAME`,
 * followed by the data that it has received.
 */
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { createServer, type Server } from "node:net";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import * as grpc from "@grpc/grpc-js";
import { WebSocketServer } from "ws";
import { splitHostPort } from "#base/net/host-port.ts";
import { PATHS, same } from "../../peers/http2/grpc-service.ts";

const [name = "", json = ""] = process.argv.slice(2);
const services = JSON.parse(json) as { name: string; address: string }[];
const addressOf = (service: string) => services.find((one) => one.name === service)!.address;
const listen = (service: string, server: Server) =>
  once(server.listen(splitHostPort(addressOf(service))), "listening");

await listen(
  "http",
  createHttpServer((request, response) => {
    void text(request).then((body) => response.end(name + body));
  }),
);

const upgrades = createHttpServer();
new WebSocketServer({ server: upgrades }).on("connection", (socket) => {
  socket.on("message", (data: Buffer) => socket.send(name + String(data)));
});
await listen("websocket", upgrades);

await listen(
  "tcp",
  createServer({ allowHalfOpen: true }, (socket) => {
    socket.on("error", () => socket.destroy()).write(name);
    socket.pipe(socket);
  }),
);

const calls = new grpc.Server();
const echo: grpc.handleUnaryCall<Buffer, Buffer> = ({ request }, respond) =>
  respond(null, Buffer.from(name + String(request)));
calls.register(PATHS.unary, echo, same, same, "unary");
await promisify(calls.bindAsync.bind(calls))(
  addressOf("grpc"),
  grpc.ServerCredentials.createInsecure(),
);

process.stdout.write("ready\n");
