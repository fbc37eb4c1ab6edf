/** Uses Go's net/http as an HTTP/2 upstream, with nghttp as the client. */
import { beforeEach, expect, test } from "vitest";
import { outputOf } from "../http2/real-clients.ts";
import { useEdge } from "./edge.ts";
import { need, startServer } from "./peers.ts";

const edge = useEdge();
let nghttp: string[];

beforeEach(async (context) => {
  nghttp = [need("nghttp", context), "--timeout=60s"];
  const goPeer = need("go-peer", context);
  const port = await startServer((free) => [goPeer, "http-server", `-port=${free}`]);
  await edge.routeTo({ port, protocol: "h2c" });
});

test("a response with a content-length keeps its trailer", async () => {
  const frames = String(
    await outputOf([...nghttp, "-nv", "-H", "te: trailers", edge.url("/checksum")]),
  );
  expect(frames).toMatch(/recv .* x-checksum: 5d41402a$/m);
});

test("a request with a content-length keeps its trailer", async () => {
  const flags = ["--data=-", "--trailer=x-checksum: 5d41402a", edge.url("/request-trailer")];
  expect(String(await outputOf([...nghttp, ...flags], { input: Buffer.from("hello") }))).toBe(
    "5 5d41402a",
  );
});

test("a response header that ends in a space is trimmed", async () => {
  const frames = String(await outputOf([...nghttp, "-nv", edge.url("/trailing-space")]));
  expect(frames).toMatch(/recv .* :status: 200$/m);
  expect(frames).toMatch(/recv .* content-security-policy: default-src 'self';$/m);
});
