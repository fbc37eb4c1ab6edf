/**
 * Operational errors: external failures that the caller can handle, such as a refused connection or
 * a busy store.
 *
 * All of them use one class and are distinguished by code. Each directory declares its codes in its
 * `errors.ts`, with their meaning, their effect on state, whether a retry can help, and the HTTP
 * status if the error can reach a client.
 */

/** An operational error with a stable code that logs, metrics and clients can rely on. */
export class PatinaError extends Error {
  override readonly name = "PatinaError";
  /** Stable upper-case code, prefixed with its area, such as `TOKEN_SCOPE` or `STORE_BUSY`. */
  readonly code: string;
  /** Structured fields for the log line. The message must make sense without them. */
  readonly details: Readonly<Record<string, unknown>>;

  constructor(
    code: string,
    message: string,
    options: { cause?: unknown; details?: Readonly<Record<string, unknown>> } = {},
  ) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.details = options.details ?? {};
  }
}

/** Describes an error code. Each directory's `errors.ts` has a table of these descriptions. */
export interface ErrorKind {
  readonly meaning: string;
  /** The effect that the failed operation had on state. */
  readonly effect: string;
  /** Whether a retry can succeed. */
  readonly retryable: boolean;
}

/** Returns the message of any thrown value, for logging. */
export function errorText(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message.replace(NODE_ADVICE, "") : String(thrown);
}

/** Returns the code of a thrown value, such as `ENOENT`, or an empty string if it has none. */
export function errorCode(thrown: unknown): string {
  const code = (thrown as { readonly code?: unknown } | null | undefined)?.code;
  return typeof code === "string" ? code : "";
}

/** Returns a rejection handler that turns the error with this code into `value`, and rethrows others. */
export function fallbackOn<Value>(code: string, value: Value): (thrown: unknown) => Value {
  return (thrown) => {
    if (errorCode(thrown) === code) return value;
    throw thrown;
  };
}

/** For an untrusted certificate, Node recommends a flag of its own command line, which Patina does not have. */
const NODE_ADVICE =
  "; if the root CA is installed locally, try running Node.js with --use-system-ca";

/** Converts any thrown value to a `PatinaError`. Values of other types get the code `INTERNAL`. */
export function withCode(thrown: unknown): PatinaError {
  if (thrown instanceof PatinaError) return thrown;
  return new PatinaError("INTERNAL", errorText(thrown), { cause: thrown });
}

/**
 * Throws if an invariant is violated. That indicates a bug in Patina, so the process must not
 * continue.
 */
export function assert(condition: unknown, claim: string): asserts condition {
  if (!condition) throw new Error(`invariant broken: ${claim}`);
}
