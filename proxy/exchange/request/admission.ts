/** The checks that apply to every request, before any filter. */
import { classifyPass } from "../../http/core/loop-detection.ts";
import { METHOD } from "../../http/core/methods.ts";
import { PROXY_ERRORS } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import { CONTINUE, type FAIL, type REPLY, type RequestView, type LocalReply } from "../filter.ts";
import type { ReceivedHead } from "./received-head.ts";

export function admit(
  { client: { peer }, parts, record }: ExchangeContext,
  request: RequestView,
  received: ReceivedHead,
): typeof CONTINUE | typeof FAIL | typeof REPLY {
  peer.isAdmitted ||= parts.clientCharges.charge(peer, record.route);
  if (!peer.isAdmitted) return request.fail(PROXY_ERRORS.APP_CONNECTIONS);
  // Skip the loop and Max-Forwards checks for a request from another edge. The first edge has run
  // them, and edges may share a `Via` name, which would look like a loop.
  if (peer.isEdge === true) return CONTINUE;
  const { head } = received;
  const { passesTrace, viaName } = parts.settings.forwarding;
  const pass = head.namesProxies ? classifyPass(received, head.lines, viaName) : "first";
  if (pass === "loop") return request.fail(PROXY_ERRORS.PROXY_LOOP);
  request.hasPassedHere = pass === "repeated";
  if (head.maxForwards !== 0) return CONTINUE;
  if (head.method !== METHOD.trace) return request.reply(optionsReply(passesTrace));
  return request.reply(traceReply(received.bytes.toString("latin1", 0, received.length)));
}

/**
 * Responds to OPTIONS with `Max-Forwards: 0`, for which the edge is the final recipient (RFC 9110 sections
 * 7.6.2 and 9.3.7). Clients use it, and TRACE, to find the proxy in a chain that breaks a request.
 */
function optionsReply(passesTrace: boolean): LocalReply {
  return { status: 200, lines: [`allow: ${METHODS}${passesTrace ? ", TRACE" : ""}`] };
}

/** Responds to TRACE (section 9.3.8). `head` is the received head, including the empty line. */
function traceReply(head: string): LocalReply {
  const lines = head.split(/(?<=\r\n)/).filter((line) => !SECRET.test(line));
  const body = Buffer.from(lines.join(""), "latin1");
  return { status: 200, lines: ["content-type: message/http"], body };
}

/** Browsers hide these headers from scripts, which could otherwise read them in the response. */
const SECRET = /^(?:cookie2?|(?:proxy-)?authorization):/i;
const METHODS = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";
