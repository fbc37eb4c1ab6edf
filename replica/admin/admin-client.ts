/** Client for the admin socket, used by commands and tests. It sends one request per connection. */
import { connect, type Socket } from "node:net";
import { errorCode, errorText, PatinaError } from "#base/errors.ts";
import {
  AdminFrames,
  RESPONSE_BYTES_MAX,
  encodeMessage,
  REQUEST_BYTES_MAX,
} from "./admin-messages.ts";
import { adminError } from "./errors.ts";

/** A log line or JSON value that the server sent before the end of its response. */
export type AdminReply =
  | { readonly kind: "log"; readonly level: string; readonly msg: string }
  | { readonly kind: "json"; readonly value: unknown };

/** The admin socket to connect to, and the timeout. */
interface AdminTarget {
  readonly path: string;
  /** Time without data after which the request is aborted, in ms. Defaults to 60,000. */
  readonly silenceMs?: number;
}

/**
 * Sends a request in its wire format and yields the replies until `Success`. Throws
 * `ADMIN_UNREACHABLE` if the server does not respond, and `ADMIN_REFUSED` if it returns an `Error`.
 */
export async function* sendAdminRequest(
  target: AdminTarget,
  request: unknown,
): AsyncGenerator<AdminReply, void> {
  const message = encodeMessage(request);
  if (message.length > REQUEST_BYTES_MAX) {
    const hint = "to apply large schema files, list them in db.schema_paths and run patina reload";
    const text = `the request has ${message.length} bytes, but the limit is ${REQUEST_BYTES_MAX}`;
    throw adminError("ADMIN_REFUSED", `${text}; ${hint}`);
  }
  const socket = connect(target.path);
  const silenceMs = target.silenceMs ?? SILENCE_MS;
  socket.setTimeout(silenceMs, () => {
    socket.destroy(new Error(`no response within ${silenceMs} ms`));
  });
  socket.write(message);
  try {
    for await (const answer of answers(socket)) {
      if (answer === "Success") return;
      const reply = toReply(answer);
      if (reply !== null) yield reply;
    }
    throw new Error("the connection closed before the response was complete");
  } catch (error) {
    if (errorCode(error) === "ADMIN_REFUSED") throw error;
    throw adminError("ADMIN_UNREACHABLE", unreachableText(target.path, error), error);
  } finally {
    socket.destroy();
  }
}

/**
 * Returns whether `error` means that no replica is running, as opposed to a timeout or a permission
 * error.
 */
export function isNotRunning(error: unknown): boolean {
  if (!(error instanceof PatinaError) || error.code !== "ADMIN_UNREACHABLE") return false;
  return ["ENOENT", "ECONNREFUSED"].includes(errorCode(error.cause));
}

function unreachableText(path: string, error: unknown): string {
  switch (errorCode(error)) {
    case "ENOENT":
    case "ECONNREFUSED":
      return `no replica is listening at ${path}: select another with --config or --admin-path`;
    case "EACCES":
      return `only the user that runs the replica may connect to ${path}: run this command as that user`;
    default:
      return `${path}: ${errorText(error)}; use --admin-path to select another socket`;
  }
}

async function* answers(socket: Socket): AsyncGenerator {
  const frames = new AdminFrames(RESPONSE_BYTES_MAX);
  for await (const chunk of socket) {
    frames.push(chunk as Uint8Array);
    for (;;) {
      const frame = frames.next();
      if (!frame.ok) throw new Error(frame.error);
      if (frame.value === null) break;
      yield JSON.parse(new TextDecoder().decode(frame.value));
    }
  }
}

function toReply(answer: unknown): AdminReply | null {
  const {
    Log,
    Json,
    Error: refusal,
  } = answer as {
    Log?: { level: string; msg: string };
    Json?: unknown;
    Error?: { msg: string };
  };
  if (refusal !== undefined) throw adminError("ADMIN_REFUSED", refusal.msg);
  if (Log !== undefined) return { kind: "log", level: Log.level, msg: Log.msg };
  // Test for the key, because null is a valid `Json` value.
  return typeof answer === "object" && answer !== null && "Json" in answer
    ? { kind: "json", value: Json }
    : null;
}

/** Default timeout. It is longer than the slowest admin operation. */
const SILENCE_MS = 60_000;
