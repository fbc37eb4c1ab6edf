/** Tests that a real browser loads a page and its 100 images through the proxy. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { needs } from "../../support/peer-tests.ts";
import { textOfPage } from "./chromium.ts";
import { type Http2Edge, startHttp2Edge } from "./http2-edge.ts";

const stack = new TestStack();
const asked: string[] = [];
let edge: Http2Edge;

beforeAll(async () => {
  const machinePort = await stack.http(({ url = "" }, response) => {
    asked.push(url);
    response.setHeader("content-type", url === "/" ? "text/html" : "image/svg+xml");
    response.end(url === "/" ? PAGE : IMAGE);
  });
  edge = await startHttp2Edge(stack, machinePort);
});

afterAll(() => stack.close());

test("Chromium loads a page with a hundred images over HTTP/2", needs("chromium"), async () => {
  const text = await textOfPage(`https://127.0.0.1:${edge.tlsPort}/`);
  expect(JSON.parse(text)).toEqual({
    page: "h2",
    images: Array<string>(IMAGES).fill("h2"),
    shown: IMAGES,
  });
  const images = asked.filter((url) => url.startsWith("/image/"));
  expect(new Set(images).size).toBe(IMAGES);
});

const IMAGES = 100;
const IMAGE = `<svg xmlns="http://www.w3.org/2000/svg" width="8" height="8"><path d="M0 0h8v8"/></svg>`;
/** A page that reports the protocol of every resource and the number of images that loaded. */
const PAGE = `<!doctype html><title>Images</title><link rel="icon" href="data:,"><body>
${Array.from({ length: IMAGES }, (_, at) => `<img src="/image/${at}">`).join("")}
<script>
addEventListener("load", () => {
  const protocols = (type) => performance.getEntriesByType(type).map((one) => one.nextHopProtocol);
  const shown = [...document.images].filter((one) => one.naturalWidth === 8).length;
  const reported = { page: protocols("navigation")[0], images: protocols("resource"), shown };
  document.body.textContent = JSON.stringify(reported);
});
</script>`;
