/**
 * The read-only view of an exchange (one request and its response) for its helpers: the upload, the
 * response forwarder and the tunnel. The helpers only return results. The exchange itself changes the
 * phase, picks machines and ends the request.
 */
import type { UpstreamLink } from "../upstream/upstream-link.ts";
import type { RequestMeter } from "../usage/request-meter.ts";
import { BodyBuffer } from "./core/body-buffer.ts";
import type { EngineParts } from "./engine-parts.ts";
import type { ExchangeClient } from "./exchange-client.ts";
import type { RequestRecord } from "./request/request-record.ts";
import type { SubrequestExchange } from "./request/subrequest.ts";

/** The decision between the two attempts of a hedged request. See `attempts/hedge.ts`. */
export interface HedgeChoice {
  discards(status: number): boolean;
  replaceDiscarded(): void;
}

/** The current request with its client and upstream connections. */
export interface ExchangeContext {
  readonly parts: EngineParts;
  readonly record: RequestRecord;
  /** Counts the request for its app. Undefined if usage is not counted. */
  readonly meter: RequestMeter | undefined;
  readonly client: ExchangeClient;
  /** The app that the request is routed to, whose limits apply. */
  readonly appId: string;
  /** The upstream connection. Null before the first attempt and between attempts. */
  readonly connection: UpstreamLink | null;
  /** Set if the request is a retest that may be hedged. */
  readonly hedge: HedgeChoice | null;
  /** Whether the client connection can serve another request after this one. */
  readonly isPersistent: boolean;
  /** Whether the client requested a protocol upgrade and has sent its complete request. */
  readonly canUpgrade: boolean;
  /** Writes the upstream head again, after `record.decodedLength` has changed. */
  rewriteHead(): void;
  /** Creates an exchange for a subrequest. */
  createExchange(): SubrequestExchange;
  /**
   * Returns how long the response may be idle: `usualMs`, or less if the client may have
   * disconnected.
   */
  silenceMs(usualMs: number): number;
}

/** Creates a body buffer whose memory is charged to the current request's app. */
export function bodyBufferOf(context: ExchangeContext): BodyBuffer {
  return new BodyBuffer(context.parts.blocks, () => context.appId);
}
