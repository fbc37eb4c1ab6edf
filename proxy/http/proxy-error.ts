/** The form in which the engine and the filters declare the errors that clients can receive. */

export interface ErrorDescription {
  /** The status of the error response, or 0 if the connection is closed without a response. */
  readonly status: number;
  /**
   * The error's message: one sentence for the client. It must be ASCII and contain no percent sign.
   */
  readonly meaning: string;
  /** Describes what happens to the connections, for the reference page. */
  readonly effect: string;
  /** Whether the same request may succeed later. */
  readonly isRetryable: boolean;
  /** The client must open a new connection for further requests. Requests in progress still finish. */
  readonly closesConnection?: true;
}

export interface ProxyError extends ErrorDescription {
  /** The stable code for `patina-error`, the access log and the metrics. */
  readonly code: string;
}

/** Adds each error's code to its description. */
export function declareErrors<Code extends string>(
  descriptions: Readonly<Record<Code, ErrorDescription>>,
): Readonly<Record<Code, ProxyError>> {
  const entries = Object.entries<ErrorDescription>(descriptions);
  const errors = entries.map(([code, description]) => [code, { code, ...description }]);
  return Object.fromEntries(errors) as Record<Code, ProxyError>;
}
