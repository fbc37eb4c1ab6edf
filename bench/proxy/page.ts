/**
 * Measures how long a browser takes to load a page with 100 images at a 50 ms round trip, over
 * HTTP/2 and over HTTP/1.1 with its six connections.
 */
import { chromium, textOfPage } from "#tests/peers/http2/chromium.ts";
import { GET_HOST } from "./cases.ts";
import { startRelay } from "./delaying-relay.ts";

/** True if Chromium is installed. */
export const hasBrowser = chromium !== null;

/**
 * Returns the time from the start of navigation to the page's `load` event, in ms. Each call starts
 * a new browser.
 */
export async function pageLoadMs(
  rival: { readonly tlsPort: number },
  protocol: "h2" | "http/1.1",
): Promise<number> {
  await using relay = await startRelay(rival.tlsPort, ROUND_TRIP_MS);
  const flags = [`--host-resolver-rules=MAP ${GET_HOST} 127.0.0.1`];
  if (protocol === "http/1.1") flags.push("--disable-http2");
  const text = await textOfPage(`https://${GET_HOST}:${relay.port}${PAGE_PATH}`, flags);
  const result = JSON.parse(text) as { readonly ms: number; readonly protocols: readonly string[] };
  const others = result.protocols.filter((one) => one !== protocol);
  if (result.protocols.length !== IMAGES || others.length > 0) {
    throw new Error(
      `expected all images over ${protocol}, got ${result.protocols.length} images and these` +
        ` other protocols: ${others.join()}`,
    );
  }
  return result.ms;
}

/** Path of the page on the GET upstream. */
export const PAGE_PATH = "/page";
const IMAGES = 100;
/** The test page. Its images are not valid, but the browser must download them to find that out. */
export const PAGE = `<!doctype html><title>Images</title><link rel="icon" href="data:,"><body>
${Array.from({ length: IMAGES }, (_, at) => `<img src="/10k?${at}">`).join("")}
<script>
addEventListener("load", () => {
  const ms = performance.getEntriesByType("navigation")[0].loadEventStart;
  const protocols = performance.getEntriesByType("resource").map((one) => one.nextHopProtocol);
  document.body.textContent = JSON.stringify({ ms, protocols });
});
</script>`;
const ROUND_TRIP_MS = 50;
