/**
 * Advertises HTTP/3 with `Alt-Svc` (RFC 7838). Browsers remember the header by origin, so the app of
 * the request's hostname decides, whichever app or filter responds.
 *
 * Chromium and Firefox send no client certificate over HTTP/3. A hostname that requests one therefore
 * withdraws the advertisement, and redirects the browsers that still remember it to TCP.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { flag } from "#model/settings/setting-values.ts";
import {
  CONTINUE,
  defineFilter,
  type Filter,
  type FilterThread,
  type OutgoingHead,
  type RequestSlot,
  type RequestView,
  type Verdict,
} from "../../exchange/filter.ts";
import { ALT_SVC_ERRORS } from "./errors.ts";

interface Config {
  /** The state of this thread's HTTP/3 listener. Undefined if HTTP/3 is off. */
  readonly http3Service?:
    | { readonly isListening: boolean; readonly isTakingOver: boolean }
    | undefined;
  readonly tls: { readonly public_port: number };
}

export const altSvc = defineFilter({
  name: "HTTP/3 advertisement",
  settings: { http3: defineSetting(flag, { writers: ["token"], label: "owned", syntax: null }) },
  onInvalid: "ignore",
  errors: ALT_SVC_ERRORS,
  compile({ http3: isWanted = true }, thread: FilterThread<Config>) {
    if (thread.config.http3Service === undefined) return null;
    return isWanted ? thread.once(createAdvertiser) : OPTED_OUT;
  },
  describe: ({ http3: isWanted }) => (isWanted === false ? "is turned off for this app" : null),
});

function createAdvertiser({ config: { http3Service, tls } }: FilterThread<Config>): Filter {
  let port = tls.public_port;
  let edit = editFor(port, http3Service);
  return {
    onRequest(request) {
      if (!claimDecision(request)) return CONTINUE;
      if (request.requestsClientCertificate) return keepOnTcp(request);
      if (request.peer.shouldLeaveHttp3 === true) {
        request.pinResponseEdit(withdraw);
        return CONTINUE;
      }
      // A trusted proxy or another edge would pass the header on to its own clients.
      if (request.peer.isTrusted || http3Service?.isListening !== true) return CONTINUE;
      // The header would send the browser back to its connection to the old process.
      if (http3Service.isTakingOver && isFromBrowser(request)) return CONTINUE;
      const requested = portOf(request) ?? tls.public_port;
      if (requested !== port) edit = editFor((port = requested), http3Service);
      request.pinResponseEdit(edit);
      return CONTINUE;
    },
  };
}

/**
 * Sends browsers that still use HTTP/3 back to TCP. It also keeps another app, to which the request is
 * rerouted, from advertising for this hostname.
 */
const OPTED_OUT: Filter = {
  onRequest(request) {
    if (!claimDecision(request)) return CONTINUE;
    if (request.requestsClientCertificate) return keepOnTcp(request);
    if (request.peer.isHttp3 === true) request.pinResponseEdit(withdraw);
    return CONTINUE;
  },
};

/** Returns true only on the first route of a client's request that has arrived over TLS. */
function claimDecision(request: RequestView): boolean {
  if (request.peer.tls === undefined || request.isSubrequest || request.get(DECIDED) === true)
    return false;
  request.set(DECIDED, true);
  return true;
}

/** Other clients, such as curl, can send a certificate over HTTP/3 and might not retry after a 421. */
function keepOnTcp(request: RequestView): Verdict {
  const { isEdge, isHttp3, tls } = request.peer;
  if (isEdge === true) return CONTINUE;
  // Chromium ignores the headers of a 421, so responses over TCP must withdraw the advertisement too.
  request.pinResponseEdit(withdraw);
  const isMisdirected = isHttp3 === true && tls?.certificate === null && isFromBrowser(request);
  return isMisdirected ? request.fail(ALT_SVC_ERRORS.CLIENT_CERT_NEEDS_TCP) : CONTINUE;
}

function isFromBrowser(request: RequestView): boolean {
  return (
    request.headerValues("sec-fetch-mode").length > 0 ||
    request.headerValues("user-agent").some((agent) => agent.startsWith("Mozilla/"))
  );
}

function withdraw(response: OutgoingHead): void {
  response.removeHeader("alt-svc");
  response.addHeader("alt-svc", "clear");
}

/** Returns the port that the client has connected to, if `Host` names one. */
function portOf(request: RequestView): number | null {
  const port = Number(/:(\d{1,5})$/.exec(request.headerValues("host")[0] ?? "")?.[1]);
  return port >= 1 && port <= 65_535 ? port : null;
}

function editFor(port: number, service: Config["http3Service"]): (response: OutgoingHead) => void {
  const own = `h3=":${port}"; ma=${MAX_AGE_SECONDS}`;
  return (response) => {
    // A slow response would undo the withdrawal that later requests have received during a drain.
    if (service?.isListening !== true) return response.removeHeader("alt-svc");
    const values = response.editedValues("alt-svc");
    if (values.length > 0) response.removeHeader("alt-svc");
    response.addHeader("alt-svc", values.length === 0 ? own : merge(values, own));
  };
}

/**
 * Combines an app's own `Alt-Svc` with the edge's. An alternative without a hostname is dropped,
 * because the machine means its own port, whereas the client would try that port on the edge.
 */
function merge(values: readonly string[], own: string): string {
  const alternatives = values.flatMap((value) => value.split(",")).map((one) => one.trim());
  if (alternatives.includes("clear")) return "clear";
  return [...alternatives.filter((one) => /^[^=\s]+="[^:"]/.test(one)), own].join(", ");
}

const DECIDED: RequestSlot<true> = { name: "HTTP/3 advertisement" };

/** Limits how long browsers keep trying HTTP/3 after it is turned off. Each response renews it. */
const MAX_AGE_SECONDS = 3600;
