/**
 * Finds the `AuthSession` of a request.
 *
 * A connection between edges normally carries the requests of many clients. For a session, the first edge opens a
 * private one and marks each request on it, and the gateway then treats it like a client's connection.
 */
import { hasConnectionAuth } from "../../http/core/connection-auth.ts";
import { headerValues, withLine } from "../../http/core/header-edits.ts";
import { PRIVATE_HEADER } from "../../http/edge-headers.ts";
import { AuthSession } from "../../upstream/auth-sessions.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { ReceivedHead } from "./received-head.ts";
import type { RequestRecord } from "./request-record.ts";

/** Returns null if the request may use the connections that all clients share. */
export function authSessionOf(
  { client, parts }: ExchangeContext,
  request: { readonly clientAddress: string },
  received: ReceivedHead,
): AuthSession | null {
  const { copy, peer, subrequest } = client;
  const { authSessions } = parts;
  if (subrequest?.authSession) return subrequest.authSession;
  const { lines } = received.head;
  const hasCredentials = hasConnectionAuth(received, lines);
  if (!hasCredentials && !authSessions.has(peer)) return null;
  const visitor = peer.isTrusted ? request.clientAddress : "client";
  const isShared =
    peer.isEdge === true && headerValues(lines, received, PRIVATE_HEADER).length === 0;
  if (isShared || visitor === "" || copy !== undefined || subrequest !== undefined)
    return hasCredentials ? AuthSession.forOneRequest() : null;
  return (
    authSessions.find(peer, visitor) ?? (hasCredentials ? authSessions.open(peer, visitor) : null)
  );
}

/** Marks a request for a gateway if it has a session. `request` is `record.head` with any added lines. */
export function markIfPrivate(
  request: Buffer,
  { authSession, head, headLength }: RequestRecord,
): Buffer {
  if (authSession === null) return request;
  return Buffer.from(withLine(request, headLength + request.length - head.length, LINE).buffer);
}

const LINE = `${PRIVATE_HEADER}: 1`;
