/**
 * Calls the API of the edge that served the page. The token is sent only in the `Authorization`
 * header. It is stored in `sessionStorage`, which belongs to one tab and one origin, so it survives a
 * reload but never appears in a URL, and no other site can make the browser send it.
 */
export type Parameters = Readonly<Record<string, string | readonly string[] | null | undefined>>;

export class ApiError extends Error {
  /** The HTTP status, or null if the edge did not respond. */
  readonly status: number | null;

  constructor(status: number | null, message: string, options?: ErrorOptions) {
    super(message, options);
    this.status = status;
  }
}

let isIncomplete = false;

/** Returns whether the edge lacked the cluster's data at its last response. */
export function isEdgeIncomplete(): boolean {
  return isIncomplete;
}

interface CallOptions {
  readonly method?: "GET" | "POST";
  readonly signal?: AbortSignal;
  /** The token to try instead of the stored one. */
  readonly token?: string;
}

/** Sends a request for a path below `/v1/` and returns the JSON response. Throws an `ApiError`. */
export async function callApi<Body>(path: string, options: CallOptions = {}): Promise<Body> {
  const { method = "GET", signal, token = storedToken() } = options;
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  let status: number;
  let text: string;
  try {
    const response = await fetch(`../v1/${path}`, {
      method,
      headers: token === null ? {} : { authorization: `Bearer ${token}` },
      cache: "no-store",
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    status = response.status;
    if (response.ok) isIncomplete = response.headers.has("patina-incomplete");
    text = await response.text();
  } catch (cause) {
    throw new ApiError(null, NO_RESPONSE, { cause });
  }
  const body = parseJson(text);
  if (status === 200 && body !== undefined) return body as Body;
  const { error } = (body ?? {}) as { readonly error?: unknown };
  // A site or another proxy in front of the API sends such a status while the API is down.
  if (status >= 502 && typeof error !== "string") throw new ApiError(null, NO_RESPONSE);
  const message = typeof error === "string" ? error : text.slice(0, MESSAGE_LENGTH_MAX);
  throw new ApiError(status, message || `The edge responded with status ${status}.`);
}

/** Joins percent-encoded segments and the parameters that are not empty. */
export function pathOf(segments: readonly string[], parameters: Parameters = {}): string {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values].flat()) if (value) query.append(name, value);
  }
  const path = segments.map(encodeURIComponent).join("/");
  return query.size === 0 ? path : `${path}?${query}`;
}

export function storedToken(): string | null {
  return sessionStorage.getItem(TOKEN_KEY);
}

export function storeToken(token: string | null): void {
  if (token === null) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, token);
}

/** Returns undefined for plain text, which the API uses for some errors. */
function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

const NO_RESPONSE = "The edge did not respond.";
const TOKEN_KEY = "patina-token";
const TIMEOUT_MS = 10_000;
const MESSAGE_LENGTH_MAX = 300;
