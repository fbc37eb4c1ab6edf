/** Starts a `TestEdge` with HTTP/3 and connects real clients to it. */
import type { RequestListener } from "node:http";
import { buffer } from "node:stream/consumers";
import { afterAll, afterEach } from "vitest";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TestEdge, type TestHttp3Options } from "#proxy/testing/test-edge.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import {
  type ConnectOptions,
  Http3Client,
  type Http3ClientName,
  type Http3Connection,
} from "./clients.ts";

interface Http3Edge {
  readonly edge: TestEdge;
  readonly port: number;
  /** Connects to `a.test`. */
  connect(client: Http3ClientName, options?: Partial<ConnectOptions>): Promise<Http3Connection>;
  /** Returns the sum of a metric's series that have this label value, or of all of them. */
  count(metric: string, label?: string): number;
}

interface Http3EdgeOptions extends TestHttp3Options {
  readonly proxy?: Parameters<typeof TestEdge.start>[1];
  readonly sections?: Parameters<typeof TestEdge.start>[2];
  /** The machine of the app `a`. Defaults to `echo`. */
  readonly machine?: RequestListener;
}

export const POLL = { timeout: 30_000 };

/** Call once at the top level of a test file. Its tests share one process of each client. */
export async function useHttp3Edges() {
  const stack = new TestStack();
  const certificates = await TestCertificates.create();
  const files = [
    await certificates.write("a", ["a.test"]),
    await certificates.write("b", ["b.test"]),
  ];
  const clients = new Map<Http3ClientName, Http3Client>();
  const clientOf = (name: Http3ClientName): Http3Client =>
    clients.getOrInsertComputed(name, () => new Http3Client(name));
  afterEach(() => stack.close());
  afterAll(() => {
    for (const client of clients.values()) client[Symbol.dispose]();
    certificates.remove();
  });
  const start = async (options: Http3EdgeOptions = {}): Promise<Http3Edge> => {
    const { proxy, sections, machine, ...http3 } = options;
    const tls = { addr: "127.0.0.1:0", certificates: files };
    const section = { tls, http3: true, drain_wait_ms: 0, ...proxy };
    const edge = await TestEdge.start(stack, section, sections);
    await edge.machine("m", machine ?? echo);
    const port = await edge.listenForHttp3(http3);
    return {
      edge,
      port,
      connect: (name, options) =>
        clientOf(name).connect({ port, serverName: "a.test", ...options }),
      count: (metric, label) =>
        edge.metrics
          .read(metric)
          .series.filter(({ labels }) => !label || Object.values(labels).includes(label))
          .reduce((sum, { value }) => sum + value, 0),
    };
  };
  return { stack, certificates, clientOf, start };
}

/** Responds with the request's body, and with its headers and trailers as JSON in `x-seen`. */
export const echo: RequestListener = (request, response) => {
  buffer(request).then(
    (body) => {
      const { method, url, headers, trailers } = request;
      response.setHeader("x-seen", JSON.stringify({ method, url, headers, trailers }));
      response.end(body);
    },
    () => response.destroy(),
  );
};

export function seenBy({ headers }: { readonly headers: Readonly<Record<string, string>> }): {
  readonly headers: Record<string, string>;
  readonly trailers: Record<string, string>;
} {
  return JSON.parse(headers["x-seen"] ?? "null");
}
