/** An HTTPS proxy in front of Pebble, which records the requests of an order and can fail them. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, request } from "node:https";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { onTestFinished } from "vitest";
import type { Pebble } from "./pebble-fixture.ts";

/** The requests of an order, in sequence. */
export const STEPS = [
  "directory",
  "nonce",
  "account",
  "new order",
  "authorization",
  "challenge",
  "authorization poll",
  "order poll",
  "finalize",
  "issuance poll",
  "certificate",
] as const;
type Step = (typeof STEPS)[number];

/** Responds instead of Pebble. `forward` lets Pebble process the request first, and returns its body. */
export type Fault = (response: ServerResponse, forward: () => Promise<Buffer>) => unknown;

export interface FaultProxy {
  /** Keys for the `[acme]` section. */
  readonly config: Pebble["config"];
  /** The steps that Pebble has processed successfully. */
  readonly accepted: Step[];
  faultAt: (step: Step) => Fault | null;
}

export async function startFaultProxy(pebble: Pebble): Promise<FaultProxy> {
  const ca = readFileSync(String(pebble.config["ca_file"]));
  const forward = async (incoming: IncomingMessage, step: Step) => {
    // Pebble builds its URLs from the Host header, so they all point at the proxy.
    const options = { method: incoming.method, headers: incoming.headers, ca, servername: "" };
    const url = new URL(incoming.url ?? "", pebble.config.directory);
    // The body is read first, so that a client that disconnects cannot keep the others waiting.
    const sent = await buffer(incoming);
    return afterEarlierRequests(async () => {
      const [reply] = (await once(request(url, options).end(sent), "response")) as [
        IncomingMessage,
      ];
      if ((reply.statusCode ?? 0) < 300) proxy.accepted.push(step);
      return { reply, body: await buffer(reply) };
    });
  };
  const handle = async (incoming: IncomingMessage, response: ServerResponse) => {
    const step = stepOf(incoming.url ?? "", proxy.accepted);
    const fault = proxy.faultAt(step);
    if (fault !== null) return fault(response, async () => (await forward(incoming, step)).body);
    const { reply, body } = await forward(incoming, step);
    return response.writeHead(reply.statusCode ?? 0, reply.headers).end(body);
  };
  const server = createServer(pebble.listener, (incoming, response) => {
    handle(incoming, response).catch((error: Error) => response.destroy(error));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => {
    server.closeAllConnections();
    server.close();
  });
  const directory = `https://127.0.0.1:${(server.address() as AddressInfo).port}/dir`;
  const proxy: FaultProxy = {
    config: { ...pebble.config, directory },
    accepted: [],
    faultAt: () => null,
  };
  return proxy;
}

let lastRequest: Promise<unknown> = Promise.resolve();

/**
 * Lets all proxies send Pebble one request at a time. Pebble 2.10.3 can deadlock if it
 * creates an order and returns an authorization while a third request writes to its store, because
 * the first two lock the store and the authorization in opposite order.
 */
function afterEarlierRequests<Result>(send: () => Promise<Result>): Promise<Result> {
  const result = lastRequest.then(send);
  lastRequest = Promise.allSettled([result]);
  return result;
}

function stepOf(path: string, accepted: readonly Step[]): Step {
  const step = STEP_BY_PATH[path.split("/")[1] ?? ""];
  if (step === undefined) throw new Error(`${path} is not part of an order`);
  if (step === "authorization" && accepted.includes("challenge")) return "authorization poll";
  return step === "order poll" && accepted.includes("finalize") ? "issuance poll" : step;
}

const STEP_BY_PATH: Readonly<Record<string, Step>> = {
  dir: "directory",
  "nonce-plz": "nonce",
  "sign-me-up": "account",
  "order-plz": "new order",
  authZ: "authorization",
  chalZ: "challenge",
  "my-order": "order poll",
  "finalize-order": "finalize",
  certZ: "certificate",
};
