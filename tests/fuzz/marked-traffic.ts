/**
 * The well-behaved app ("the shop") in the HTTP/2 fuzzer. All of its messages contain a marker and
 * must arrive intact.
 */
import { text } from "node:stream/consumers";

import { ask, http2Client, http2Machine } from "#proxy/testing/test-http2.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { FuzzedApp } from "./counting-edge.ts";

export const SECRET_MARK = "secret-of-the-shop";

/** Starts an HTTP/1.1 and an h2c machine. Each returns the request's body and sets a marked cookie. */
export async function startShop(stack: TestStack): Promise<FuzzedApp[]> {
  const http = await stack.http((request, response) => {
    response.setHeader("set-cookie", request.headers.cookie ?? "");
    request.pipe(response);
  });
  const h2c = await http2Machine(stack, (stream, headers) => {
    void text(stream).then((body) => {
      stream.respond({ "set-cookie": headers.cookie ?? "" });
      stream.end(body);
    });
  });
  return [
    { app: "shop1", port: http, protocol: "http" },
    { app: "shop2", port: h2c.port, protocol: "h2c" },
  ];
}

/** Sends a request to each machine over each protocol, and returns a list of problems. */
export type Shopper = (label: string) => Promise<string[]>;

/** Approximate number of bytes that the edge receives during one call of a `Shopper`. */
export const SHOPPING_BYTES = 100_000;

export async function connectShopper(
  stack: TestStack,
  edge: { readonly port: number },
): Promise<Shopper> {
  const http1 = await stack.client(edge);
  const http2 = await http2Client(stack, edge);
  return async (label) => {
    const cookie = `session=${SECRET_MARK}-${label}`;
    const body = cookie.repeat(300);
    const problems: string[] = [];
    for (const host of ["shop1.test", "shop2.test"]) {
      http1.write(
        `POST / HTTP/1.1\r\nhost: ${host}\r\ncookie: ${cookie}\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
      );
      const [old, modern] = await Promise.all([
        http1.response(),
        ask(http2, { ":method": "POST", ":authority": host, cookie }, body),
      ]);
      if (old.headers.get("set-cookie") !== cookie || old.body !== body) {
        problems.push(`${host} over HTTP/1.1 got ${old.status} ${old.body.slice(0, 80)}`);
      }
      if (String(modern.headers["set-cookie"]) !== cookie || String(modern.body) !== body) {
        problems.push(
          `${host} over HTTP/2 got ${modern.headers[":status"]} ${String(modern.body).slice(0, 80)}`,
        );
      }
    }
    return problems;
  };
}
