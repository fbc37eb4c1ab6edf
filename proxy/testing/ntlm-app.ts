/** An app that authenticates connections, as IIS does. It follows NTLM's handshake, but checks no password. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { Http2ServerRequest, type Http2ServerResponse } from "node:http2";

const SIGNATURE = "NTLMSSP\0";
const USER_FIELD_AT = 36;

/** The first message of a handshake (MS-NLMP section 2.2.1.1). */
export const NTLM_HELLO = { authorization: `NTLM ${messageOf(1, 32).toString("base64")}` };

/** Returns the last message of a handshake, which is valid only on the connection of the first. */
export function ntlmSignIn(user: string): { authorization: string } {
  const head = messageOf(3, 64);
  head.writeUInt16LE(user.length, USER_FIELD_AT);
  head.writeUInt32LE(head.length, USER_FIELD_AT + 4);
  return { authorization: `NTLM ${Buffer.concat([head, Buffer.from(user)]).toString("base64")}` };
}

/** Responds with the connection's user, or with 401. Any other scheme signs in the credentials' last word. */
export function ntlmApp(
  request: IncomingMessage | Http2ServerRequest,
  response: ServerResponse | Http2ServerResponse,
): void {
  const connection =
    request instanceof Http2ServerRequest ? request.stream.session : request.socket;
  const state = STATES.getOrInsert(connection ?? {}, { isChallenged: false, user: "" });
  const words = (request.headers.authorization ?? request.headers["proxy-authorization"])?.split(
    " ",
  );
  const message = Buffer.from(words?.at(-1) ?? "", "base64");
  let challenge = "NTLM";
  if (message.toString("latin1", 0, 8) !== SIGNATURE) state.user = words?.at(-1) ?? state.user;
  else if (message[8] === 1) {
    state.isChallenged = true;
    state.user = "";
    challenge = `NTLM ${messageOf(2, 32).toString("base64")}`;
  } else if (state.isChallenged) {
    const start = message.readUInt32LE(USER_FIELD_AT + 4);
    state.user = message.toString("latin1", start, start + message.readUInt16LE(USER_FIELD_AT));
  }
  const body = state.user || "anonymous";
  response.statusCode = state.user === "" ? 401 : 200;
  if (state.user === "") response.setHeader("www-authenticate", challenge);
  response.setHeader("content-length", body.length);
  response.end(body);
}

function messageOf(type: number, length: number): Buffer {
  const message = Buffer.alloc(length);
  message.write(SIGNATURE, "latin1");
  message[8] = type;
  return message;
}

const STATES = new WeakMap<object, { isChallenged: boolean; user: string }>();
