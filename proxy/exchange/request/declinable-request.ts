/**
 * Lets a gateway decline a request whose only machines in its region are on hosts that are down.
 *
 * Such a host may still respond, and only the first edge knows whether another region can serve the request. That
 * edge therefore marks the requests that may be declined, and sends one again without the mark if no other region
 * has served it. Edges of earlier releases neither set the mark nor act on it.
 */
import { withLine } from "../../http/core/header-edits.ts";
import { DECLINABLE_HEADER } from "../../http/edge-headers.ts";

interface Head {
  readonly head: Buffer;
  readonly headLength: number;
}

/** Marks a request for a gateway. `request` is `head` with any added lines. */
export function markAsDeclinable(request: Buffer, { head, headLength }: Head): Buffer {
  return Buffer.from(withLine(request, headLength + request.length - head.length, LINE).buffer);
}

/** At a gateway, returns whether the first edge has marked the request. */
export function isMarkedAsDeclinable({ head, headLength }: Head): boolean {
  return head.subarray(0, headLength).includes(`\r\n${LINE}\r\n`);
}

const LINE = `${DECLINABLE_HEADER}: 1`;
