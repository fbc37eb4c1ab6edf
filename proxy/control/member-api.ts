/** The interface through which a route sends API requests to the cluster's members, with its caller's token. */
import type { IncomingHttpHeaders } from "node:http";
import type { ApiRequest } from "#replica/api/server/api-request.ts";
import type { ActorId } from "#replica/types.ts";

export interface Member {
  readonly name: string;
  readonly actorId: ActorId;
  /** The kind in the `nodes` table, such as `edge`, `worker` or `restricted`. */
  readonly kind: string;
  readonly isUp: boolean;
  /** The gossip address of a member, or the IP address of a restricted host. */
  readonly address: string;
}

export interface MemberCall {
  readonly method: string;
  /** The path with its query. */
  readonly path: string;
  /** A value that is sent as JSON. */
  readonly body?: unknown;
  /** The time for the whole call. The default is 10 s. */
  readonly timeoutMs?: number;
}

export interface MemberReply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /** The parsed body if it is JSON, and otherwise its text. */
  readonly body: unknown;
}

export interface MemberFailure {
  readonly node: string;
  readonly error: string;
  readonly code: string;
}

/** The parts of a route's request that a call needs. */
export type Caller = Pick<ApiRequest, "message" | "response" | "token" | "via">;

/**
 * A request is never resent, and is aborted when the caller's client leaves. Another member can be called only
 * with a cluster token. A failure is a `MEMBER_*` error, whose message names the host.
 */
export interface Members {
  /** This host's name. A call to it needs no network, and works with any token. */
  readonly self: string;
  /** Returns the host with this name, or null if it has no row in `nodes`. */
  find(name: string): Promise<Member | null>;
  /** Returns the edges and worker hosts in the order of their names, except for those that are gone. */
  list(kind?: "edge"): Promise<Member[]>;
  /** Returns whether a member responds, and serves forwarded requests. A member that has just died takes seconds. */
  canReach(request: Caller, member: Member): Promise<boolean>;
  /** Resolves with a response of any status. */
  call(request: Caller, name: string, call: MemberCall): Promise<MemberReply>;
  /** Calls several members concurrently. Each name appears in either `replies` or `failures`. */
  callAll(
    request: Caller,
    names: readonly string[],
    call: MemberCall | ((name: string) => MemberCall),
  ): Promise<{ replies: Map<string, MemberReply>; failures: MemberFailure[] }>;
  /** Waits briefly for the recent writes that the sender of a forwarded request had seen. */
  catchUp(request: Caller): Promise<void>;
  /** Sends the request unchanged, and streams the member's response to the client. */
  forward(request: ApiRequest, name: string): Promise<void>;
  /** Returns the owner of an object, or the coordinator if this host does not know the object or its owner. */
  ownerOf(request: Caller, kind: "apps" | "hostnames" | "machines", id: string): Promise<string>;
  /**
   * Returns the member that receives the writes to unknown objects. All members choose the same one, so two of
   * them do not create the same object. It is this host if the coordinator has sent the request here.
   */
  coordinator(request: Caller): Promise<string>;
}
