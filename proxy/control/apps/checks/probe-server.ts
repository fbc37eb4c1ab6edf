/**
 * Detects whether a server is running behind a port, for a machine that is starting or may have
 * exited.
 *
 * A successful connect is not enough. A container's published port accepts connections while the
 * app is down, and then closes them without sending a byte. The probe therefore sends something
 * that any server of the protocol responds to, and fails if the connection closes without a
 * response.
 */
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { errorText } from "#base/errors.ts";
import { connectOptionsOf } from "#model/rows/service-via.ts";
import { authorityOf, type CheckProbe } from "./check-probe.ts";

/**
 * Returns null if a server is running, and otherwise the reason for the failure. `connectMs` is the
 * connect timeout. Resolves no later than when `signal` aborts.
 */
export async function probeServer(
  question: CheckProbe,
  signal: AbortSignal,
  connectMs: number,
): Promise<string | null> {
  const send = (request: string | null) => probe(question, signal, { request, connectMs });
  if (question.isTls) return await send(null);
  if (question.isHttp2) return await send(HTTP2_PREFACE);
  const headers = `Host: ${authorityOf(question)}\r\nUser-Agent: Patina-Check\r\nConnection: close\r\n`;
  // Most HTTP servers reject a request without Host themselves, so the app's code never sees it.
  const failure = await send("OPTIONS * HTTP/1.1\r\n\r\n");
  if (failure !== CLOSED || signal.aborted) return failure;
  // Some servers close the connection after a request that they do not support.
  return await send(`HEAD / HTTP/1.1\r\n${headers}\r\n`);
}

/** Sends `request` on a new connection, or a TLS ClientHello if it is null. */
async function probe(
  { host, port, isHttp2 }: CheckProbe,
  signal: AbortSignal,
  { request, connectMs }: { readonly request: string | null; readonly connectMs: number },
): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>();
  const ALPNProtocols = [isHttp2 ? "h2" : "http/1.1"];
  const socket: Socket =
    request === null
      ? connectTls({
          ...connectOptionsOf({ host, port }),
          ALPNProtocols,
          rejectUnauthorized: false,
        })
      : connect(connectOptionsOf({ host, port }));
  let isConnected = false;
  let timer = setTimeout(resolve, connectMs, `no connection within ${connectMs} ms`);
  const abort = (): void => resolve(errorText(signal.reason));
  signal.addEventListener("abort", abort);
  socket.on("connect", () => {
    isConnected = true;
    clearTimeout(timer);
    timer = setTimeout(resolve, OPEN_MS, null);
    if (request !== null) socket.write(request);
  });
  socket.on(request === null ? "secureConnect" : "data", () => resolve(null));
  socket.on("error", (error: NodeJS.ErrnoException) => {
    if (!isConnected) resolve(errorText(error));
    // A TLS alert also counts as a response.
    else resolve(error.code?.startsWith("ERR_SSL_") === true ? null : CLOSED);
  });
  socket.on("close", () => resolve(CLOSED));
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
    socket.destroy();
  }
}

const CLOSED = "the port accepts connections, but closes them without a response";
/**
 * A connection that stays open this long counts as a success, because some servers listen before
 * their workers are running.
 */
const OPEN_MS = 1_000;
/** The client preface and an empty SETTINGS frame (RFC 9113 section 3.4). */
const HTTP2_PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
