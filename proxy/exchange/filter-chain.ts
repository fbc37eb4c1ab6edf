/** The filters that are enabled for one app, sorted by phase. */
import { bitOf } from "../http/core/header-names.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import {
  CONTINUE,
  type Filter,
  type ReplyView,
  type RequestView,
  type ResponseVerdict,
  type ResponseView,
  type Verdict,
  type RequestVerdict,
  WAIT,
  type ErrorReply,
} from "./filter.ts";

interface Hook<Run> {
  /**
   * A bit set of header kinds. The hook runs only if the head has one of these headers, or always
   * if the set is empty.
   */
  readonly mask: number;
  readonly run: Run;
}

/**
 * Runs an app's filters. In each phase, the first filter that does not return `CONTINUE` skips the
 * remaining ones.
 */
export class FilterChain {
  /** Largest request body that a filter needs for a reroute, or -1 if none does. */
  readonly keptBodyBytes: number;
  /** The `Host` for machines, or "" for the client's. */
  readonly upstreamHost: string = "";
  readonly clientCasFor: NonNullable<Filter["clientCasFor"]> = NO_CLIENT_CAS;
  readonly #onRequest: Hook<NonNullable<Filter["onRequest"]>>[] = [];
  readonly #onResponse: Hook<NonNullable<Filter["onResponse"]>>[] = [];
  readonly #onError: NonNullable<Filter["onError"]>[] = [];
  readonly #onReply: NonNullable<Filter["onReply"]>[] = [];
  readonly #onDone: NonNullable<Filter["onDone"]>[] = [];
  readonly #readsAllResponses: boolean;
  /** The union of the response hooks' masks. */
  readonly #responseMask: number;

  constructor(filters: readonly Filter[]) {
    this.keptBodyBytes = Math.max(-1, ...filters.map(({ keptBodyBytes = -1 }) => keptBodyBytes));
    for (const filter of filters) {
      if (filter.upstreamHost) this.upstreamHost = filter.upstreamHost;
      if (filter.clientCasFor) this.clientCasFor = filter.clientCasFor.bind(filter);
      if (filter.onRequest) {
        const run = filter.onRequest.bind(filter);
        this.#onRequest.push({ mask: maskOf(filter.onlyRequestsWith), run });
      }
      if (filter.onResponse) {
        const run = filter.onResponse.bind(filter);
        this.#onResponse.unshift({ mask: maskOf(filter.onlyResponsesWith), run });
      }
      if (filter.onError) this.#onError.unshift(filter.onError.bind(filter));
      if (filter.onReply) this.#onReply.unshift(filter.onReply.bind(filter));
      if (filter.onDone) this.#onDone.push(filter.onDone.bind(filter));
    }
    this.#readsAllResponses = this.#onResponse.some(({ mask }) => mask === 0);
    this.#responseMask = this.#onResponse.reduce((all, { mask }) => all | mask, 0);
  }

  /**
   * Runs the request hooks, resuming at a suspended hook if there is one. `names` has a bit for
   * each kind of header in the head.
   */
  onRequest(names: number, request: RequestView & { waitingHook: number }): RequestVerdict {
    const hooks = this.#onRequest;
    const first = request.waitingHook;
    request.waitingHook = 0;
    for (let at = first; at < hooks.length; at += 1) {
      const { mask, run } = hooks[at] as Hook<NonNullable<Filter["onRequest"]>>;
      const verdict = mask === 0 || (names & mask) !== 0 ? run(request) : CONTINUE;
      if (verdict === WAIT) request.waitingHook = at;
      if (verdict !== CONTINUE) return verdict;
    }
    return CONTINUE;
  }

  /** Returns whether `onResponse` would run any hook. */
  readsResponseWith(names: number): boolean {
    return this.#readsAllResponses || (names & this.#responseMask) !== 0;
  }

  onResponse(names: number, request: RequestView, response: ResponseView): ResponseVerdict {
    for (const { mask, run } of this.#onResponse) {
      const verdict = mask === 0 || (names & mask) !== 0 ? run(request, response) : CONTINUE;
      if (verdict !== CONTINUE) return verdict;
    }
    return CONTINUE;
  }

  onError(request: RequestView, error: ProxyError, reply: ErrorReply): Verdict {
    for (const run of this.#onError) {
      const verdict = run(request, error, reply);
      if (verdict !== CONTINUE) return verdict;
    }
    return CONTINUE;
  }

  onReply(request: RequestView, reply: ReplyView): void {
    for (const run of this.#onReply) run(request, reply);
  }

  onDone(request: RequestView): void {
    for (const run of this.#onDone) run(request);
  }
}

const NO_CLIENT_CAS = (): null => null;

function maskOf(name: number | undefined): number {
  return name === undefined ? 0 : bitOf(name);
}
