/** An HTTP/2 client for tests. It uses prior knowledge and sends all requests on one connection. */
import { once } from "node:events";
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import type { Readable } from "node:stream";

/** A request to send. A body that is not a string or bytes is serialized as JSON. */
export interface ClientRequest {
  readonly method?: string;
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: unknown;
}

/** An HTTP/1.1 or HTTP/2 response with a readable body. */
export type ReadableResponse = Readable & {
  readonly statusCode?: number | undefined;
  readonly headers: IncomingHttpHeaders;
};

export class Http2Client {
  readonly session: ClientHttp2Session;

  constructor(origin: string, options: { readonly ca?: string } = {}) {
    this.session = connect(origin, options);
  }

  /** Sends a request. Rejects if the stream fails before the response headers arrive. */
  async open({
    method = "GET",
    path,
    headers = {},
    body,
  }: ClientRequest): Promise<ReadableResponse> {
    const head = { ":method": method, ":path": path, ...headers };
    const stream = this.session.request(head, { endStream: body === undefined });
    // Prevent an unhandled error event. Code that reads the stream still gets the error.
    stream.on("error", () => undefined);
    if (body !== undefined) {
      const isWritten = typeof body === "string" || body instanceof Uint8Array;
      stream.end(isWritten ? body : JSON.stringify(body));
    }
    const [answered] = (await once(stream, "response")) as [IncomingHttpHeaders];
    return Object.assign(stream, { statusCode: Number(answered[":status"]), headers: answered });
  }

  /** Closes the connection after its last request has finished. */
  async close(): Promise<void> {
    if (this.session.destroyed) return;
    this.session.close();
    await once(this.session, "close");
  }
}
