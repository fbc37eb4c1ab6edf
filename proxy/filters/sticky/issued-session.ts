/**
 * Keeps a session on the machine that has issued its ID in a response header, as MCP servers do. The client
 * receives `patina~LABEL~ID`, and the machine receives its own ID back, so edges need no shared state.
 */
import { isProxyHeader, token, type ValueReader } from "#model/settings/setting-values.ts";
import { headerKeyOf } from "#routing/rules/rule-request.ts";
import type { RequestView, ResponseView } from "../../exchange/filter.ts";
import { bytesOf } from "../../http/core/bytes.ts";
import { NAME, nameOf } from "../../http/core/header-names.ts";
import { type MachineLabel, readLabel, writeLabel } from "./machine-label.ts";

/** The edge rewrites this header in both directions, so it must not affect framing, caching or trust. */
export const issuedHeaderName: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed:
    'the name of a header that holds only a session ID, such as "Mcp-Session-Id", or "" for none;' +
    " use sticky_cookie for cookies",
  read: (written) => {
    const name = token.read(written);
    if (name === undefined || name === "") return name;
    const lower = name.toLowerCase();
    const isKnown = nameOf(bytesOf(lower), 0, lower.length) !== NAME.other;
    return isKnown || isProxyHeader(lower) || STANDARD.test(lower) ? undefined : name;
  },
};

/** Removes the label from a request's session ID and returns it. Returns null if the ID has none. */
export function removeLabel(request: RequestView, header: string): MachineLabel | null {
  const values = request.headerValues(header);
  const [, text = "", id = ""] = (values.length === 1 && LABELLED.exec(values.join())) || [];
  const label = readLabel(text);
  if (label === null) return null;
  // The client's value must not replace an earlier filter's. After a reroute, the edit may be this one.
  const key = headerKeyOf(header);
  if (request.editedNames().some((name) => headerKeyOf(name) === key)) return label;
  request.removeHeader(header);
  request.pinHeader(header, id);
  return label;
}

/** Adds the label of the responding machine to the session ID in its response. */
export function addLabel(response: ResponseView, header: string): void {
  const ids = response.headerValues(header);
  const id = ids.join();
  // A value from `response_headers` is not a session ID.
  if (ids.length !== 1 || id === "" || response.editedValues(header).join() !== id) return;
  response.removeHeader(header);
  response.addHeader(header, `patina~${writeLabel(response.upstream)}~${id}`);
}

const LABELLED = /^patina~([^~]{1,80})~(.+)$/;
const STANDARD = /^(?:(?:set-)?cookie|authorization|vary|content-.*|.*cache-control)$/;
