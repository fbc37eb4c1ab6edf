/** Presents an upstream's response head to the filters, and records what they decide. */
import type { Duplex } from "node:stream";
import { assert } from "#base/errors.ts";
import { dropNominated } from "../../http/core/connection-header.ts";
import { allHeaders, headerValues } from "../../http/core/header-edits.ts";
import { NAME_ID, STRIDE } from "../../http/core/header-lines.ts";
import { NAME } from "../../http/core/header-names.ts";
import { METHOD } from "../../http/core/methods.ts";
import type { ResponseHead } from "../../http/core/response-head.ts";
import type { Window } from "../../http/types.ts";
import type { Upstream } from "../../upstream/types.ts";
import type { ProxyErrorCode } from "../errors.ts";
import {
  type BodyTap,
  type Header,
  type ResponseSource,
  type ResponseView,
  RETRY,
} from "../filter.ts";
import { HeadEdits } from "./head-edits.ts";
import type { RequestRecord } from "../request/request-record.ts";

/** There is one instance per exchange. */
export class FilteredResponse extends HeadEdits implements ResponseView {
  /** The stream that a filter passed to `transformBody`, until the response forwarder takes it over. */
  transform: Duplex | null = null;
  /** The argument of `tapBody`, until the response forwarder takes it over. */
  tap: BodyTap | null = null;
  /** The arguments of `retry`. */
  retryCode: ProxyErrorCode = "UPSTREAM_RESET";
  wasDelivered = false;

  readonly #record: RequestRecord;
  #head: ResponseHead | null = null;
  #window: Window | null = null;

  constructor(record: RequestRecord) {
    super();
    this.#record = record;
  }

  get status(): number {
    return (this.#head as ResponseHead).status;
  }

  get hasBody(): boolean {
    return this.#record.methodId !== METHOD.head && !(this.#head as ResponseHead).isBodiless;
  }

  get completeBodyBytes(): number | null {
    const { framing, length } = this.#head as ResponseHead;
    const { bytes, start, end } = this.#window as Window;
    const received = end - start - length;
    if (!this.hasBody) return 0;
    if (framing.isChunked)
      return bytes.toString("latin1", end - LAST_CHUNK.length, end) === LAST_CHUNK
        ? received
        : null;
    return framing.contentLength >= 0 && received >= framing.contentLength ? received : null;
  }

  get upstream(): ResponseSource {
    const { machineId, region, isGateway } = this.#record.upstream as Upstream;
    return { machineId, region, isGateway, appId: this.#record.upstreamApp };
  }

  /** Exposes the response head at `window.start` to the filters, until `close` is called. */
  open(head: ResponseHead, window: Window): void {
    this.clear();
    this.#head = head;
    this.#window = window;
  }

  /**
   * Marks the headers that filters removed in the parsed head, and drops the reference to that
   * head.
   */
  close(): void {
    this.dropFrom((this.#head as ResponseHead).lines, this.#window as Window);
    this.#head = this.#window = null;
  }

  headerValues(name: string): string[] {
    return headerValues((this.#head as ResponseHead).lines, this.#window as Window, name);
  }

  editedValues(name: string): string[] {
    return this.edited(name, this.headerValues(name));
  }

  /** Also removes the lines that an earlier filter has added. */
  override removeHeader(name: string): void {
    super.removeHeader(name);
    this.removeAdded(name);
  }

  transformBody(stream: Duplex): void {
    assert(this.hasBody && this.transform === null, "a body has at most one transform");
    this.transform = stream;
    this.removeHeader("content-length");
    this.removeHeader("transfer-encoding");
    if (this.#record.httpMinor === 1) this.addHeader("transfer-encoding", "chunked");
  }

  tapBody(tap: BodyTap): void {
    this.tap = tap;
  }

  allEditedHeaders(): Header[] {
    const { lines } = this.#head as ResponseHead;
    const window = this.#window as Window;
    dropNominated(window.bytes, window.start, lines);
    this.dropFrom(lines, window);
    const isKept = (_: Header, index: number): boolean =>
      lines.entries[index * STRIDE + NAME_ID] !== NAME.nominated;
    return [...allHeaders(lines, window).filter(isKept), ...this.addedHeaders()];
  }

  retry(code: ProxyErrorCode, wasDelivered: boolean): typeof RETRY {
    this.retryCode = code;
    this.wasDelivered = wasDelivered;
    return RETRY;
  }
}

const LAST_CHUNK = "\r\n0\r\n\r\n";
