/** Builds the request to explain from the URL and options that a user typed. */
import { isIP } from "node:net";
import { domainToASCII } from "node:url";
import { PatinaError } from "#base/errors.ts";
import type { TypedRequest } from "./view-queries.ts";
import type { ExplainedRequest } from "#replica/types.ts";

/** `typed` is a hostname or a URL. Its path is not normalized, because the edge's handling is of interest. */
export function readRequest(
  typed: string,
  { request: method = "GET", header = [], client = "", localAddress }: TypedRequest,
): { host: string; request: ExplainedRequest } {
  const [, scheme = "https", credentials, authority = "", rest = ""] = URL_PARTS.exec(typed) ?? [];
  // A password with "/", "?" or "#" ends the authority early, so its start looks like a port.
  const port = /^(?:\[.*\]|[^:[]*):(.*)$/s.exec(authority)?.[1] ?? "0";
  if (isIP(authority) === 0 && (/\D/.test(port) || (port === "" && typed.includes("@"))))
    throw usage(
      "the URL's port is not a number; write http[s]://HOST[:PORT]/PATH, without a password",
    );
  if (client !== "" && isIP(client) === 0) throw usage(`--client ${client} is not an IP address`);
  if (localAddress !== undefined && isIP(localAddress) === 0)
    throw usage(`--local-address ${localAddress} is not an IP address; put the port in the URL`);
  const headers = header.map((line): [string, string] => {
    const at = line.indexOf(":");
    // The line is not quoted, because it may be a password.
    if (at < 1 || /[\r\n]/.test(line))
      throw usage('a header must be one line of the form "Name: value"');
    return [line.slice(0, at).trim().toLowerCase(), line.slice(at + 1).trim()];
  });
  // A client sends a URL's credentials in this header. The edge never checks them in a dry run.
  if (credentials !== undefined && headers.every(([name]) => name !== "authorization"))
    headers.push(["authorization", `Basic ${btoa("user:hidden")}`]);
  const target = (rest.startsWith("/") ? rest : `/${rest}`).replaceAll(/[^!-~]+/g, encodeURI);
  return {
    // Requests use the Punycode form of a hostname.
    host: authority.replace(/^[^:[]+(?=(?::\d*)?$)/, (name) => domainToASCII(name) || name),
    request: {
      method: method.toUpperCase(),
      scheme: scheme.toLowerCase(),
      target,
      clientAddress: client,
      ...(localAddress !== undefined && { localAddress }),
      headers,
    },
  };
}

/** Returns the host and port of a hostname or URL, as they were typed. */
export function authorityOf(typed: string): string {
  return URL_PARTS.exec(typed.replace(/^wss?:\/\//i, ""))?.[3] ?? "";
}

export function hasScheme(typed: string): boolean {
  return URL_PARTS.exec(typed)?.[1] !== undefined;
}

function usage(message: string): PatinaError {
  return new PatinaError("USAGE", message);
}

/** Separates a user name and password, which are not part of the host and must not be printed. */
const URL_PARTS = /^(?:(https?):\/\/)?([^/?#]*@)?([^/?#]*)([^#]*)/i;
