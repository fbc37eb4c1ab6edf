/**
 * Runs HTTP and gRPC health checks with the data plane's upstream client: its dialer, TLS settings, HTTP/2
 * session and response parser. A machine whose responses the proxy accepts therefore passes its checks.
 *
 * Each check uses a new connection, because it also has to show that the machine accepts connections.
 */
import { errorText } from "#base/errors.ts";
import type { AppUpstream } from "./app-upstreams.ts";
import { authorityOf, type CheckProbe, statusFailure } from "./check-probe.ts";
import { DONE } from "../../../http/core/header-lines.ts";
import { type HeadLimits, RequestHead } from "../../../http/core/request-head.ts";
import { FreeList } from "../../../exchange/free-list.ts";
import { ReadBuffers } from "../../../sockets/read-buffers.ts";
import { MachineSession, type MachineShare } from "../../../http2/machine-session.ts";
import { OutputScheduler } from "../../../http2/output-scheduler.ts";
import { StreamTools } from "../../../http2/stream-tools.ts";
import { NODE_SOCKETS } from "../../../sockets/node-sockets.ts";
import type { Upstream } from "../../../upstream/types.ts";
import { UpstreamConnection } from "../../../upstream/upstream-connection.ts";
import { CheckExchange, type CheckRequest, type CheckResponse } from "./check-exchange.ts";
import { CheckSettings, type CheckSettingsOptions } from "./check-settings.ts";
import { grpcFailureOf, grpcRequestOf } from "./grpc-health.ts";

/** The health check client. There is one instance per replica thread. */
export class CheckClient {
  readonly #settings: CheckSettings;
  readonly #buffers = new ReadBuffers();
  readonly #http2: MachineShare;

  constructor(options: CheckSettingsOptions) {
    this.#settings = new CheckSettings(options);
    const { headBytesMax } = this.#settings.responseLimits;
    this.#http2 = {
      // A health check's HTTP/2 session lasts for one short request, so it needs no clock, window
      // growth or metrics.
      parts: {
        deadlines: { nowMs: 0 },
        settings: {
          limits: { windows: { take: () => false, give: () => undefined } },
          observer: { parseRefused: () => undefined },
        },
        ownRequestHeads: new FreeList(() => new RequestHead(REQUEST_LIMITS)),
      },
      tools: new StreamTools(this.#settings.responseLimits),
      turn: new OutputScheduler(NODE_SOCKETS),
      limits: {
        streamsMax: 0,
        windowBytes: WINDOW_BYTES,
        windowBytesMax: WINDOW_BYTES,
        headBytesMax,
      },
    };
  }

  /** Returns the reason why the check failed, or null. Resolves at the latest when `signal` is aborted. */
  async run(probe: CheckProbe, signal: AbortSignal, app: AppUpstream = {}): Promise<string | null> {
    const { definition } = probe;
    const isGrpc = definition.type === "grpc";
    const request = isGrpc ? grpcRequestOf(definition.grpcService) : httpRequestOf(probe);
    const response = await this.#send(
      isGrpc ? { ...probe, isHttp2: true } : probe,
      request,
      signal,
      app,
    );
    if (typeof response === "string") return response;
    if (isGrpc) return grpcFailureOf(response);
    return response.status < 400 ? null : statusFailure(response.status);
  }

  async #send(
    probe: CheckProbe,
    request: CheckRequest,
    signal: AbortSignal,
    app: AppUpstream,
  ): Promise<CheckResponse | string> {
    if (signal.aborted) return errorText(signal.reason);
    const bytes = encodeRequest(request, probe, app);
    if (probe.isHttp2) {
      // Validate the request first, because the HTTP/2 session can only translate requests that the
      // proxy would have accepted.
      const head = new RequestHead(REQUEST_LIMITS);
      if (head.parse(bytes, 0, bytes.length) !== DONE) {
        return `the path or headers of the check are invalid (${head.refusal})`;
      }
    }
    const connection = new UpstreamConnection({
      upstream: upstreamOf(probe),
      sockets: NODE_SOCKETS,
      buffers: this.#buffers,
      delay: null,
      tls: () => this.#settings.tlsFor(probe, request.headers.get("host"), app.tls),
      isHttp2: probe.isHttp2,
      isSelf: () => false,
      onIdleBroken: () => undefined,
      onGone: () => undefined,
    });
    const session = probe.isHttp2
      ? new MachineSession({
          share: this.#http2,
          connection,
          expectedStreamsMax: undefined,
          onClosed: () => undefined,
        })
      : null;
    const link = session?.open() ?? connection;
    const limits = this.#settings.responseLimits;
    const isHead = request.method === "HEAD";
    try {
      return await new CheckExchange({ link, request: bytes, isHead, limits }).run(signal);
    } finally {
      session?.close();
      connection.destroy();
    }
  }
}

function httpRequestOf({ definition: { method, path, headers } }: CheckProbe): CheckRequest {
  const entries = Object.entries(headers)
    .map(([name, value]) => [name.toLowerCase(), value.trim()] as const)
    // The machine would wait for a body that the check never sends.
    .filter(([name]) => name !== "content-length" && name !== "transfer-encoding");
  return { method, path, headers: new Map(entries), body: Buffer.alloc(0) };
}

function encodeRequest(request: CheckRequest, probe: CheckProbe, app: AppUpstream): Buffer {
  const { method, path, headers, body } = request;
  const authority = authorityOf(probe).replace(probe.isTls ? /:443$/ : /:80$/, "");
  const all = new Map([
    ["host", app.host ?? authority],
    ["user-agent", "Patina-Check"],
    ...headers,
  ]);
  if (body.length > 0) all.set("content-length", String(body.length));
  const lines = Array.from(all, ([name, value]) => `${capitalized(name)}: ${value}\r\n`);
  const head = `${method} ${path} HTTP/1.1\r\n${lines.join("")}\r\n`;
  return Buffer.concat([Buffer.from(head, "latin1"), body]);
}

function capitalized(name: string): string {
  return name.replaceAll(/(?:^|-)[a-z]/g, (start) => start.toUpperCase());
}

function upstreamOf({ host, port, isTls, isHttp2, serverName }: CheckProbe): Upstream {
  const unnamed = { key: "", machineId: "", appId: "", serviceName: "", nodeId: "", region: "" };
  return { ...unnamed, host, port, isTls, isHttp2, serverName, isGateway: false, rttMs: 0 };
}

/** Larger than any request that the API accepts in a check's definition. */
const REQUEST_LIMITS: HeadLimits = {
  headBytesMax: 65_536,
  targetBytesMax: 8_192,
  headerLinesMax: 100,
};
/** The initial flow-control window of HTTP/2. */
const WINDOW_BYTES = 65_535;
