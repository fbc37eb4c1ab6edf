/** Wraps the real filters for dry runs, so that real requests pay nothing for the tracing. */
import type { AppSettings, SettingReaders } from "#model/settings/settings-schema.ts";
import {
  CONTINUE,
  FAIL,
  type Filter,
  type FilterDefinition,
  type FilterThread,
  REPLY,
  type RequestVerdict,
  type RequestView,
  WAIT,
} from "../../exchange/filter.ts";
import type { FilteredRequest } from "../../exchange/views/request-view.ts";
import type { FilterResponse, FilterTrace } from "./filter-trace.ts";

type Definition = FilterDefinition<SettingReaders>;

/**
 * Returns a definition whose filters report to the trace of the current dry run. `thread` is that of the real
 * engine, so that they read the real state of the cache and of rate limits.
 */
export function traceFilter(
  definition: Definition,
  thread: FilterThread,
  currentTrace: () => FilterTrace,
): Definition {
  return {
    ...definition,
    compile(settings, _ownThread, source) {
      const filter = definition.compile(settings, thread, source);
      return filter && wrap(filter, { definition, settings, currentTrace });
    },
  };
}

interface Wrapping {
  readonly definition: Definition;
  readonly settings: AppSettings;
  readonly currentTrace: () => FilterTrace;
}

/** Omits the response hooks, because no upstream responds in a dry run. */
function wrap(filter: Filter, { definition, settings, currentTrace }: Wrapping): Filter {
  const { name, choosesRoute = false } = definition;
  const isConfigured = Object.keys(definition.settings).some((one) => one in settings);
  const begin = (view: RequestView): [FilteredRequest, FilterTrace] => {
    const request = view as FilteredRequest;
    const trace = (request.dryRun = currentTrace());
    trace.begin(request.isSubrequest ? null : { app: request.app, name });
    return [request, trace];
  };
  return {
    upstreamHost: filter.upstreamHost ?? "",
    ...(filter.onlyRequestsWith !== undefined && { onlyRequestsWith: filter.onlyRequestsWith }),
    ...(filter.clientCasFor && { clientCasFor: filter.clientCasFor.bind(filter) }),
    ...(filter.onDone && { onDone: filter.onDone.bind(filter) }),
    onRequest(view) {
      const [request, trace] = begin(view);
      const verdict = filter.onRequest?.(request) ?? CONTINUE;
      const response = responseOf(request, verdict);
      const fallback = isConfigured && definition.describe === undefined ? "" : null;
      const effect =
        verdict === WAIT
          ? null
          : (definition.describe?.(settings, request, response?.status ?? null) ?? fallback);
      if (effect !== null) trace.note(effect);
      const isIgnored =
        response !== null && trace.isAdmitted && !choosesRoute && !request.isSubrequest;
      trace.end(response, isIgnored);
      return isIgnored ? CONTINUE : verdict;
    },
    onError(view, error, reply) {
      const [request, trace] = begin(view);
      const verdict = filter.onError?.(request, error, reply) ?? CONTINUE;
      const response = responseOf(request, verdict);
      // An error page changes only the body, and a stale response must not hide the state of the route.
      const isKept = response?.status === error.status || trace.isAdmitted;
      trace.end(isKept ? null : response);
      return isKept && response !== null ? CONTINUE : verdict;
    },
  };
}

/** Returns null if the request continues. */
function responseOf(request: FilteredRequest, verdict: RequestVerdict): FilterResponse | null {
  const { error, errorLines, storedReply } = request;
  if (verdict === FAIL) return { status: error.status, error: error.code, lines: errorLines };
  if (verdict !== REPLY) return null;
  if (storedReply !== null) {
    // A stored response is the app's content, of which only the status may be shown.
    request.storedReply = null;
    request.reply({ status: storedReply.status });
  }
  const { status, lines = [] } = request.localReply;
  return { status, error: null, lines };
}
