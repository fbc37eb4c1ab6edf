/** An error that rejects a request with an HTTP status. `error-bodies.ts` turns it into the response body. */
import type { OutgoingHttpHeaders } from "node:http";

export class HttpProblem extends Error {
  override readonly name = "HttpProblem";
  readonly status: number;
  readonly headers: OutgoingHttpHeaders;
  /** Replaces the general code of the status. */
  readonly code: string | undefined;

  constructor(status: number, message: string, headers: OutgoingHttpHeaders = {}, code?: string) {
    super(message);
    this.status = status;
    this.headers = headers;
    this.code = code;
  }
}
