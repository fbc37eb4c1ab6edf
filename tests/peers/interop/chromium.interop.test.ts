/** Opens WebSockets from Chromium, which puts them on the page's HTTP/2 connection if the edge allows it. */
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { WebSocketServer } from "ws";
import { textOfPage } from "../http2/chromium.ts";
import { useEdge } from "./edge.ts";
import { need } from "./peers.ts";

const edge = useEdge();

test("150 WebSockets open, and the page can still fetch", async (context) => {
  need("chromium", context);
  const result = await evaluateInPage(`
    const states = await Promise.all(Array.from({ length: 150 }, () => openSocket("/socket")));
    const text = await orTimeout(fetch("/hello").then((response) => response.text()));
    return { opened: states.filter((state) => state === "open").length, text };`);
  expect(result).toEqual({ opened: 150, text: "hello" });
});

test("a WebSocket fails to open when the upstream responds with 200", async (context) => {
  need("chromium", context);
  expect(await evaluateInPage(`return await openSocket("/not-a-socket");`)).toBe("error");
});

/** Runs the body of an async function in a page that is loaded through the edge, and returns its result. */
async function evaluateInPage(code: string): Promise<unknown> {
  // Chromium prints the page after its load event, which a pending image delays until the script is done.
  // Both of these requests bypass the edge, whose connection may have no free stream.
  const image = Promise.withResolvers<ServerResponse>();
  const server = createServer(({ url }, response) => {
    response.setHeader("content-type", "text/html");
    if (url === "/pending") return image.resolve(response);
    if (url === "/done") void image.promise.then((pending) => pending.end());
    response.end(url === "/" ? pageOf(code, port) : "hello");
  });
  const sockets = new WebSocketServer({ noServer: true });
  server.on("upgrade", (request, socket, head) => {
    // Chromium exits without closing its WebSockets.
    socket.on("error", () => socket.destroy());
    if (request.url === "/socket") sockets.handleUpgrade(request, socket, head, () => undefined);
    else socket.end("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  onTestFinished(() => {
    for (const client of sockets.clients) client.terminate();
    server.close().closeAllConnections();
  });
  await edge.routeTo({ port, protocol: "http" });
  return JSON.parse(await textOfPage(edge.url("/"), ["--no-proxy-server"]));
}

function pageOf(code: string, directPort: number): string {
  return `<!doctype html><link rel="icon" href="data:,"><script type="module">
    const orTimeout = (promise) =>
      Promise.race([promise, new Promise((resolve) => setTimeout(resolve, ${STEP_TIMEOUT_MS}, "timeout"))]);
    const openSocket = (path) => orTimeout(new Promise((resolve) => {
      const socket = new WebSocket("wss://" + location.host + path);
      socket.onopen = socket.onerror = (event) => resolve(event.type);
      (window.sockets ??= []).push(socket);
    }));
    const image = (path) => Object.assign(new Image(), { src: "http://127.0.0.1:${directPort}" + path });
    window.pending = image("/pending");
    (async () => { ${code} })().then((result) => {
      document.body.textContent = JSON.stringify(result);
      window.done = image("/done");
    });
  </script><body></body>`;
}

/** Two steps must fit into the minute after which Chromium is stopped. */
const STEP_TIMEOUT_MS = 25_000;
