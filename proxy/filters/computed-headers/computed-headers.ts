/** Sets headers whose values depend on the request. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { headerTemplate } from "#model/settings/setting-syntax.ts";
import { headerName } from "#model/settings/foreign-syntax.ts";
import { mapOf, textLike } from "#model/settings/setting-shapes.ts";
import { flag, isProxyHeader } from "#model/settings/setting-values.ts";
import { HEADER_PLACEHOLDER } from "#model/settings/placeholders.ts";
import {
  CONTINUE,
  defineFilter,
  type Header,
  type HeadView,
  type RequestView,
} from "../../exchange/filter.ts";
import { HeaderSelector } from "../../http/core/header-selector.ts";

/** These three limit the work for one request, and the growth of its headers. */
const HEADERS_MAX = 8;
const PLACEHOLDERS_MAX = 8;
const VALUE_LENGTH_MAX = 8_192;

export const computedHeaders = defineFilter({
  name: "computed headers",
  settings: {
    real_ip_header: defineSetting(flag, { writers: ["token"], label: "owned", syntax: null }),
    computed_request_headers: defineSetting(
      templates(
        (name) =>
          FOR_MACHINES.test(name) || !(isProxyHeader(name) || /^(?:client-cert|fly-)/.test(name)),
      ),
      { writers: [], label: "owned", syntax: [headerName, headerTemplate] },
    ),
    // The cache and the compression would not see these headers.
    computed_response_headers: defineSetting(
      templates(
        (name) => !isProxyHeader(name) && !/cache-control$|^(?:vary|content-encoding)$/.test(name),
      ),
      { writers: [], label: "owned", syntax: [headerName, headerTemplate] },
    ),
  },
  onInvalid: "ignore",
  compile(settings) {
    const hasRealIp = settings.real_ip_header === true;
    const ofRequest = Object.entries(settings.computed_request_headers ?? {});
    const ofResponse = Object.entries(settings.computed_response_headers ?? {});
    if (!hasRealIp && ofRequest.length + ofResponse.length === 0) return null;
    return {
      onRequest(request) {
        const isFirstEdge = request.peer.isEdge !== true && !request.isSubrequest;
        // Only this header follows the request to other apps, because the app cannot choose its value.
        if (hasRealIp && isFirstEdge) {
          request.removeHeader("x-real-ip");
          if (request.clientAddress !== "") request.pinHeader("x-real-ip", request.clientAddress);
        }
        if (ofRequest.length > 0 && request.peer.isEdge !== true)
          setHeaders(request, expand(ofRequest, request));
        if (ofResponse.length > 0 && isFirstEdge) {
          const app = request.app;
          const headers = expand(ofResponse, request);
          request.pinResponseEdit((response) => {
            if (request.app === app) setHeaders(response, headers);
          });
        }
        return CONTINUE;
      },
    };
  },
});

function templates(isAllowed: (name: string) => boolean) {
  const names = textLike(
    { test: (name) => /^[a-z0-9_-]{1,64}$/.test(name) && isAllowed(name.replaceAll("_", "-")) },
    "a header name that the proxy does not manage",
    (name) => name.toLowerCase(),
  );
  const values = textLike(
    {
      test: (text) =>
        /^[ -~]{0,2048}$/.test(text) && text.split("{{").length <= PLACEHOLDERS_MAX + 1,
    },
    `up to 2,048 printable ASCII characters with at most ${PLACEHOLDERS_MAX} placeholders`,
  );
  return mapOf(names, values, HEADERS_MAX);
}

function expand(headers: readonly Header[], request: RequestView): Header[] {
  return headers.map(([name, template]) => [
    name,
    template.replaceAll(HEADER_PLACEHOLDER, (_all, key: string) => valueOf(key, request)).trim(),
  ]);
}

function valueOf(key: string, request: RequestView): string {
  if (key === "scheme" || key === "host" || key === "method") return request[key];
  if (key === "uri") return request.target;
  if (key === "client_address") return request.clientAddress;
  if (key === "request_id") return request.requestId;
  if (key === "header.host") return request.authority;
  const name = key.slice(key.indexOf(".") + 1);
  if (key.startsWith("header.")) return request.headerValues(name).join(", ");
  const edited = request.editedHeaders(new HeaderSelector([name]));
  return edited.flatMap(([spelling, value]) => (spelling === name ? value : [])).join(", ");
}

function setHeaders(
  head: Pick<HeadView, "addHeader" | "removeHeader">,
  headers: readonly Header[],
): void {
  for (const [name, value] of headers) {
    head.removeHeader(name);
    if (value !== "" && value.length <= VALUE_LENGTH_MAX) head.addHeader(name, value);
  }
}

/** The forwarding headers on which edges do not rely. */
const FOR_MACHINES =
  /^x-(?:real-ip|forwarded-(?:prefix|ssl|scheme|protocol|server|uri|method|path|(?:tls-)?client-cert|user|email|groups|preferred-username|access-token))$/;
