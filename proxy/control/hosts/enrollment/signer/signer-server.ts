/**
 * The HTTPS listener of a signing host.
 *
 * Clients are unauthenticated until their request has been read, and the listener shares a thread
 * with gossip. It therefore limits the number, rate and lifetime of connections and the size of
 * requests, and parses a signing request only after the token has been verified.
 */
import { once } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import { createServer as createTcpServer, type Socket } from "node:net";
import type { SecureContext, TLSSocket } from "node:tls";
import { callbackify } from "node:util";
import type { z } from "zod";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { clientAddress } from "#proxy/sockets/core/client-address.ts";
import { ConnectionGate } from "#proxy/sockets/core/connection-gate.ts";
import { signerNameOf } from "#proxy/tls/host-verifier.ts";
import { readBody } from "../message-body.ts";
import {
  encodeHostList,
  HOST_LIST_BYTES_MAX,
  hostList,
  joinRequest,
  Rejection,
  renewRequest,
  STATUS_REPLACED,
} from "../protocol.ts";
import { parseJson } from "../record-files.ts";
import { SignerCertificates } from "./signer-certificates.ts";
import type { Signer } from "./signer.ts";

interface SignerServerOptions {
  readonly config: SignerConfig;
  readonly signer: Signer;
  readonly log: Logger;
  /** Called before the response to a request that may have added a removal. Must not reject. */
  readonly onRemovals?: () => Promise<void>;
  /** Maximum lifetime of a connection, from accepting it until the response has been sent. */
  readonly connectionMs?: number;
}

export class SignerServer {
  readonly #options: SignerServerOptions;
  readonly #certificates: SignerCertificates;
  /** Accepts connections, so that they can be rejected before a TLS handshake starts. */
  readonly #listener = createTcpServer((socket) => this.#accept(socket));
  readonly #https: Server;
  readonly #gate = new ConnectionGate();
  readonly #sockets = new Set<Socket>();
  readonly #rejections = new Repeats();
  readonly #failures = new Repeats();

  constructor(options: SignerServerOptions) {
    this.#options = options;
    this.#certificates = new SignerCertificates(options.signer.directory);
    this.#https = createServer(
      {
        minVersion: "TLSv1.3",
        maxHeaderSize: HEAD_BYTES_MAX,
        // A joining host has no certificate. `Signer` verifies the certificates of the others.
        requestCert: true,
        rejectUnauthorized: false,
        SNICallback: callbackify((name: string) => this.#selectContext(name)),
      },
      (request, response) => void this.#respond(request, response),
    );
    this.#https.maxRequestsPerSocket = 1;
  }

  get isListening(): boolean {
    return this.#listener.listening;
  }

  /** Starts listening. Rejects if the CA cannot be read or the address cannot be bound. */
  async listen(): Promise<void> {
    // Issuing the first certificate loads a large library, which must not stall the thread later.
    const { current } = await this.#options.signer.directory.root();
    await this.#certificates.contextFor(signerNameOf(current.pin));
    this.#listener.listen(splitHostPort(this.#options.config.addr));
    await once(this.#listener, "listening");
    this.#listener.on("error", (error) => this.#logFailure(error));
  }

  async close(): Promise<void> {
    if (!this.isListening) return;
    const closed = once(this.#listener.close(), "close");
    for (const socket of this.#sockets) socket.destroy();
    await closed;
  }

  #accept(socket: Socket): void {
    const ip = clientAddress(socket.remoteAddress ?? "");
    if (!this.#gate.enter(ip, performance.now())) return void socket.destroy();
    const deadline = setTimeout(
      () => socket.destroy(),
      this.#options.connectionMs ?? CONNECTION_MS,
    );
    this.#sockets.add(socket);
    socket.once("close", () => {
      clearTimeout(deadline);
      this.#sockets.delete(socket);
      this.#gate.leave(ip);
    });
    this.#https.emit("connection", socket);
  }

  /** A rejection aborts the handshake. */
  async #selectContext(name: string): Promise<SecureContext> {
    const context = await this.#certificates.contextFor(name).catch((error: unknown) => {
      this.#logFailure(error);
      return null;
    });
    if (context === null) throw new Error("the server name selects no CA");
    return context;
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const ip = clientAddress(request.socket.remoteAddress ?? "");
    let result: object;
    try {
      result = await this.#route(request, ip);
    } catch (error) {
      // A client that disconnects in the middle of its request is not a failure of the signer.
      if (request.errored !== null) return;
      this.#logFailure(error);
      result = new Rejection(500, "the signer failed; its log has the reason");
    }
    const rejection = result instanceof Rejection ? result : null;
    if (rejection === null) clearCondition(this.#options.log, "signer-failed");
    if (rejection !== null && rejection.status < 500) this.#logRejection(rejection, ip);
    response.writeHead(rejection?.status ?? 200, {
      "content-type": "application/json",
      connection: "close",
    });
    const body = rejection === null ? result : { error: rejection.message, code: rejection.code };
    response.end(JSON.stringify(body));
  }

  async #route(request: IncomingMessage, ip: string): Promise<object> {
    const { signer } = this.#options;
    const certificate = (request.socket as TLSSocket).getPeerX509Certificate();
    switch (`${request.method} ${request.url}`) {
      case "POST /v1/join":
        return await this.#join(request, ip);
      case "POST /v1/renew": {
        const message = await readMessage(request, renewRequest, JOIN_BYTES_MAX);
        if (message instanceof Rejection) return message;
        const result = await signer.renew(certificate, message, ip);
        if (result instanceof Rejection && result.status === STATUS_REPLACED)
          await this.#options.onRemovals?.();
        return result;
      }
      case "POST /v1/hosts": {
        if (!(await signer.isSigner(certificate))) {
          return new Rejection(403, "the client certificate does not belong to a signing host");
        }
        const list = await readMessage(request, hostList, HOST_LIST_BYTES_MAX);
        if (list instanceof Rejection) return list;
        await signer.hosts.merge(list);
        return encodeHostList(await signer.hosts.list());
      }
      default:
        return new Rejection(404, "the signer has no such endpoint");
    }
  }

  async #join(request: IncomingMessage, ip: string): Promise<object> {
    const { config, signer, log } = this.#options;
    if (!config.allow_join) {
      return new Rejection(403, "joining is disabled; set signer.allow_join on the signing host");
    }
    const message = await readMessage(request, joinRequest, JOIN_BYTES_MAX);
    if (message instanceof Rejection) return message;
    const grant = await signer.join(message, ip);
    if (grant instanceof Rejection) return grant;
    const { name, role, region, tokenId, cluster } = grant.host;
    await this.#options.onRemovals?.();
    log.info?.("host-joined", `issued certificates to the new ${role} ${name} in ${region}`, {
      node: name,
      role,
      region,
      address: cluster.address,
      client: ip,
      tokenId,
    });
    return grant;
  }

  #logRejection({ status, message }: Rejection, client: string): void {
    const times = this.#rejections.count(performance.now());
    if (times === 0) return;
    const text = `the signer rejected a request from ${client}: ${message}`;
    this.#options.log.warn?.("signer-rejected", text, { client, status, times });
  }

  #logFailure(error: unknown): void {
    const times = this.#failures.count(performance.now());
    if (times === 0) return;
    const text = `the signer could not handle a request: ${errorText(error)}`;
    raiseCondition(this.#options.log, "signer-failed", text, { times });
  }
}

async function readMessage<T>(
  request: IncomingMessage,
  schema: z.ZodType<T>,
  bytesMax: number,
): Promise<T | Rejection> {
  const text = await readBody(request, bytesMax);
  if (text === null) return new Rejection(413, `the request is larger than ${bytesMax} bytes`);
  return parseJson(text, schema) ?? new Rejection(400, "the request is malformed");
}

const CONNECTION_MS = 15_000;
const HEAD_BYTES_MAX = 2_048;
const JOIN_BYTES_MAX = 8_192;
