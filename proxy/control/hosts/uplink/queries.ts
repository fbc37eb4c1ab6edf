/**
 * Single requests to a member on its uplink port, each on a separate connection. They have their own TLS
 * application protocol. See docs/internals/uplink.md.
 */
import { isObject } from "#model/settings/setting-values.ts";
import type { MemberAddress } from "./core/member-choice.ts";
import { FrameSocket } from "./frame-socket.ts";
import { type ClientFiles, connectToMember } from "./member-connection.ts";
import { verifyMember } from "./member-verifier.ts";

export const QUERY_PROTOCOL = "patina-query/1";

export type Query =
  /** Requests the live members, and the removals of the member whose key has this pin. */
  | { readonly kind: "members"; readonly pin: string }
  /** Requests the identity that has superseded the client's certificate, if there is one. */
  | { readonly kind: "move" }
  /** Announces a host that has just joined. Its name and address are those in its certificate. */
  | {
      readonly kind: "arrival";
      readonly formerIp?: string | undefined;
      readonly isSuccessor?: boolean | undefined;
    };

export interface QueryResponse {
  readonly error?: string;
  /** A signed identity, which the receiver must verify. */
  readonly identity?: string | undefined;
  readonly members?: readonly MemberAddress[];
  /** Removals in their JSON form, which the receiver must verify. */
  readonly removals?: readonly string[];
}

interface QueryOptions {
  readonly files: ClientFiles;
  readonly responseMs: number;
  readonly signal?: AbortSignal;
  /** Returns whether the member with this pin has been removed. By default, none has. */
  readonly isRemoved?: (pin: string) => boolean;
}

/** Returns a member's response and the pin of its key. Rejects with the reason if the query fails. */
export async function queryMember(
  address: string,
  query: Query,
  { files, responseMs, signal, isRemoved = () => false }: QueryOptions,
): Promise<QueryResponse & { readonly pin: string }> {
  const limit = AbortSignal.any([AbortSignal.timeout(CONNECT_MS), ...(signal ? [signal] : [])]);
  const socket = await connectToMember(address, QUERY_PROTOCOL, { files, signal: limit });
  const { promise, resolve, reject } = Promise.withResolvers<unknown>();
  const frames = new FrameSocket<Query>(socket, () => {
    const frame = frames.read();
    if (frame !== null) resolve(frame.value);
  });
  const abort = (): void => reject(new Error("no response"));
  let pin = "";
  let timer = setTimeout(abort, CONNECT_MS);
  signal?.addEventListener("abort", abort);
  socket.on("error", reject).on("close", () => reject(new Error("the connection was closed")));
  socket.once("secureConnect", () => {
    const member = verifyMember(socket, isRemoved);
    if (!member.ok) return reject(new Error(member.error.message));
    pin = member.value.pin;
    clearTimeout(timer);
    timer = setTimeout(abort, responseMs);
    frames.send(query);
  });
  try {
    const response = await promise;
    if (!isObject(response)) throw new Error("the response is malformed");
    if (typeof response["error"] === "string") throw new Error(response["error"]);
    return { ...response, pin };
  } finally {
    signal?.removeEventListener("abort", abort);
    clearTimeout(timer);
    socket.destroy();
  }
}

const CONNECT_MS = 3_000;
