/** Clients that send one message through an edge to `echo-apps.ts`, and return the response. */
import { once } from "node:events";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { Client, credentials } from "@grpc/grpc-js";
import { WebSocket } from "ws";
import { PATHS, same } from "../../peers/http2/grpc-service.ts";
import { send } from "../../support/request-fixture.ts";
import { PORTS } from "../lab/host.ts";

/** `host` is the app's hostname, or for TCP its port claim. */
type EchoClient = (edgeIp: string, host: string, message: string) => Promise<string>;

export const ECHO_CLIENTS = {
  async http(ip, host, body) {
    return (await send(PORTS.http, "/", { ip, method: "POST", headers: { host }, body })).text;
  },
  async websocket(ip, host, message) {
    const socket = new WebSocket(`ws://${ip}:${PORTS.http}/`, { headers: { host } });
    await once(socket, "open");
    socket.send(message);
    return String((await once(socket, "message").finally(() => socket.terminate()))[0]);
  },
  grpc(ip, host, message) {
    const options = { "grpc.default_authority": host, "grpc.enable_http_proxy": 0 };
    const client = new Client(`${ip}:${PORTS.http}`, credentials.createInsecure(), options);
    return new Promise<string>((resolve, reject) => {
      client.makeUnaryRequest(PATHS.unary, same, same, Buffer.from(message), (error, response) =>
        error ? reject(error) : resolve(String(response)),
      );
    }).finally(() => client.close());
  },
  tcp: (ip, claim, message) => text(connect(Number(claim.slice(1)), ip).end(message)),
} satisfies Record<string, EchoClient>;
