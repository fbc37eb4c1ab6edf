/**
 * Test fixture: an HTTP server that stands in for the Kubernetes API server, with responses that
 * tests script.
 */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { ApiClient } from "./api-client.ts";

export interface Exchange {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly url: URL;
  readonly body: unknown;
  reply(body: object, status?: number): void;
}

export class ApiServerFixture implements AsyncDisposable {
  /** Handles every request. By default, requests wait for `next`. */
  handle: (exchange: Exchange) => void = (exchange) => this.#enqueue(exchange);
  client!: ApiClient;
  readonly #waiting: Exchange[] = [];
  #onRequest = (): void => {};
  readonly #server = createServer((request, response) => void this.#accept(request, response));

  static async start(tokenFile?: string): Promise<ApiServerFixture> {
    const fixture = new ApiServerFixture();
    await once(fixture.#server.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${(fixture.#server.address() as AddressInfo).port}`;
    fixture.client = new ApiClient({ url, tokenFile, caFile: undefined });
    return fixture;
  }

  /** Waits for the next request. */
  async next(): Promise<Exchange> {
    while (this.#waiting.length === 0)
      await new Promise<void>((resolve) => (this.#onRequest = resolve));
    return this.#waiting.shift() as Exchange;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.client.close();
    this.#server.closeAllConnections();
    await this.#server[Symbol.asyncDispose]();
  }

  async #accept(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = request.method === "GET" ? undefined : await json(request);
    const reply = (content: object, status = 200): void =>
      void response.writeHead(status).end(JSON.stringify(content));
    this.handle({ request, response, url: new URL(request.url ?? "", "http://api"), body, reply });
  }

  #enqueue(exchange: Exchange): void {
    this.#waiting.push(exchange);
    this.#onRequest();
  }
}
