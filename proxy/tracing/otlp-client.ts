/** Sends one batch of spans to a collector, and classifies the response as OTLP/HTTP specifies. */
import type { Agent, IncomingMessage } from "node:http";
import { gzipSync } from "node:zlib";
import { readStrictPem } from "#base/net/pem.ts";
import { errorText } from "#base/errors.ts";
import { createOutboundAgent, transportFor } from "#base/net/outbound.ts";
import { tryParseJson } from "#base/text/json.ts";
import { envelopeOf } from "./otlp-spans.ts";
import type { ExporterSettings } from "./tracing-settings.ts";

type ExportResult =
  /** The collector has accepted the batch, except for `rejected` spans. */
  | { readonly kind: "accepted"; readonly rejected: number; readonly reason: string }
  | { readonly kind: "rejected"; readonly reason: string }
  /** The failure is temporary. `afterMs` is the delay that the collector has asked for, or 0. */
  | { readonly kind: "retry"; readonly afterMs: number; readonly reason: string };

export class OtlpClient {
  readonly #settings: ExporterSettings;
  #agent: Agent | undefined;

  constructor(settings: ExporterSettings) {
    this.#settings = settings;
  }

  /** Returns the request body for spans that are already encoded. */
  bodyOf(spans: readonly Uint8Array[]): Buffer {
    const [before, after] = envelopeOf(this.#settings.resource);
    const listed = spans.flatMap((span) => [COMMA, span]).slice(1);
    const body = Buffer.concat([Buffer.from(before), ...listed, Buffer.from(after)]);
    return this.#settings.isGzip ? gzipSync(body, { level: 1 }) : body;
  }

  /** Never rejects. A connection error or a timeout is a temporary failure. */
  async send(body: Buffer, timeoutMs: number): Promise<ExportResult> {
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), timeoutMs);
    try {
      const response = await this.#post(body, timeout.signal);
      return resultOf(response, await readStart(response));
    } catch (error) {
      const reason = timeout.signal.aborted ? "the request timed out" : errorText(error);
      return { kind: "retry", afterMs: 0, reason };
    } finally {
      clearTimeout(timer);
    }
  }

  close(): void {
    this.#agent?.destroy();
  }

  #post(body: Buffer, signal: AbortSignal): Promise<IncomingMessage> {
    const { caFile, isGzip, timeoutMs } = this.#settings;
    const url = new URL(this.#settings.url);
    const hasOwnCas = caFile !== undefined;
    this.#agent ??= createOutboundAgent(url, { timeoutMs, hasOwnCas, keepAlive: true });
    const headers = {
      "user-agent": "patina",
      ...this.#settings.headers,
      "content-type": "application/json",
      "content-length": body.length,
      ...(isGzip ? { "content-encoding": "gzip" } : {}),
    };
    // The file is read for each batch, so that it can be replaced without a restart.
    const tls = caFile === undefined ? {} : { ca: readStrictPem(caFile) };
    const options = { method: "POST", agent: this.#agent, headers, signal, ...tls };
    return new Promise((resolve, reject) => {
      transportFor(url).request(url, options, resolve).on("error", reject).end(body);
    });
  }
}

/** Reads a body, and abandons it after `RESPONSE_BYTES_MAX`. */
async function readStart(response: IncomingMessage): Promise<string> {
  let text = "";
  for await (const part of response.setEncoding("utf8")) {
    text += part as string;
    if (text.length > RESPONSE_BYTES_MAX) break;
  }
  return text;
}

function resultOf({ statusCode = 0, headers }: IncomingMessage, text: string): ExportResult {
  const { message, partialSuccess } = fieldsOf(text);
  if (statusCode >= 200 && statusCode < 300) {
    const rejected = Math.max(0, Math.trunc(Number(partialSuccess?.rejectedSpans)) || 0);
    const reason = `the collector rejected part of a batch${detailOf(partialSuccess?.errorMessage)}`;
    return { kind: "accepted", rejected, reason };
  }
  const reason = `the collector returned ${statusCode}${detailOf(message)}`;
  if (!RETRYABLE_STATUSES.has(statusCode)) return { kind: "rejected", reason };
  return { kind: "retry", afterMs: retryAfterMs(headers["retry-after"] ?? ""), reason };
}

interface ResponseFields {
  readonly message?: unknown;
  readonly partialSuccess?: { rejectedSpans?: unknown; errorMessage?: unknown } | null;
}

function fieldsOf(text: string): ResponseFields {
  // A proxy in front of the collector can respond with HTML, or with no body.
  return (tryParseJson(text) as ResponseFields | null | undefined) ?? {};
}

function detailOf(message: unknown): string {
  return typeof message === "string" && message !== "" ? `: ${message.slice(0, 200)}` : "";
}

/** Parses a number of seconds or a date (RFC 9110 section 10.2.3). */
function retryAfterMs(value: string): number {
  const ms = /^\d+$/.test(value) ? Number(value) * 1000 : Date.parse(value) - Date.now();
  return ms > 0 ? Math.min(ms, RETRY_AFTER_MS_MAX) : 0;
}

const COMMA = Buffer.from(",");
const RETRYABLE_STATUSES: ReadonlySet<number> = new Set([408, 429, 502, 503, 504]);
const RESPONSE_BYTES_MAX = 65_536;
const RETRY_AFTER_MS_MAX = 300_000;
