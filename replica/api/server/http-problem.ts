/** An error that rejects a request with an HTTP status. Its message becomes the response body. */
import type { OutgoingHttpHeaders } from "node:http";

export class HttpProblem extends Error {
  override readonly name = "HttpProblem";
  readonly status: number;
  readonly headers: OutgoingHttpHeaders;

  constructor(status: number, message: string, headers: OutgoingHttpHeaders = {}) {
    super(message);
    this.status = status;
    this.headers = headers;
  }
}
