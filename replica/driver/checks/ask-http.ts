/** Asks an HTTP server, as a check: any answer from 200 to 399 is a success. */
import * as https from "node:https";
import { errorText } from "#base/errors.ts";
import { http } from "#base/node-http.ts";
import type { Question } from "./check-question.ts";
import { requestOverHttp2 } from "./http2-request.ts";

/** Why it failed; null = it passed. Ends, whatever the server does, once `signal` is aborted. */
export async function askHttp(question: Question, signal: AbortSignal): Promise<string | null> {
  if (!question.isHttp2) return askHttp1(question, signal);
  const { method, path, headers } = question.definition;
  const { host, ...others } = headers;
  const authority = host === undefined ? {} : { ":authority": host };
  const answer = await requestOverHttp2(question, signal, {
    headers: { ...others, ...authority, ":method": method, ":path": path },
    body: Buffer.alloc(0),
  });
  if (typeof answer === "string") return answer;
  const status = answer.head[":status"];
  return status === undefined ? "closed without an answer" : failureOf(Number(status));
}

function failureOf(status: number): string | null {
  return status >= 200 && status < 400 ? null : `status ${status}`;
}

function askHttp1(question: Question, signal: AbortSignal): Promise<string | null> {
  const { host, port, isTls, definition } = question;
  const { method, path, headers } = definition;
  return new Promise((resolve) => {
    const request = (isTls ? https : http).request({
      host,
      port,
      method,
      path,
      headers: { "user-agent": "Patina-Check", ...headers },
      // Each check is to find out whether the machine takes connections.
      agent: false,
      // A machine is asked by its address, which its certificate need not name.
      rejectUnauthorized: false,
      signal,
    });
    let failure: string | null = "closed without an answer";
    let hasAnswered = false;
    request.on("response", (response) => {
      const { statusCode = 0 } = response;
      hasAnswered = true;
      failure = failureOf(statusCode);
      // A body without an end is the server's matter; it is cut off at the timeout.
      response.on("error", () => undefined);
      response.resume();
    });
    request.on("error", (error) => {
      if (!hasAnswered) failure = errorText(signal.aborted ? signal.reason : error);
    });
    // The only event that comes whatever the server does: after an unasked upgrade there is no other.
    request.on("close", () => resolve(failure));
    request.end();
  });
}
