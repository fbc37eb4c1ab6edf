/** Tests that a real browser accepts the edge's CORS responses, and enforces their limits. */
import { hashSync } from "bcryptjs";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { textOfPage } from "#tests/peers/http2/chromium.ts";
import { needs } from "#tests/support/peer-tests.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("Chromium reads only the responses that a CORS policy allows", needs("chromium"), async () => {
  const edge = await TestEdge.start(stack, { overload: { loop_delay_ms: 0 } });
  const received: string[] = [];
  for (const app of ["a", "b"]) {
    await edge.machine(
      app,
      ({ method, headers }, response) => {
        received.push(`${app} ${method} ${String(headers["remote-user"])}`);
        response.writeHead(200, { "access-control-allow-origin": "*", etag: '"1"' }).end();
      },
      { app },
    );
  }
  const pagePort = await stack.http((_request, response) => {
    response.writeHead(200, { "content-type": "text/html" }).end(pageFor(edge.port));
  });
  const origins = [`http://*.ui.test:${pagePort}`];
  edge.apply([
    settingsRow({
      cors: { origins, credentials: true, methods: ["PUT"], expose_headers: ["ETag"] },
      basic_auth: [`ada:${hashSync("secret", 4)}`],
      rate_limits: [{ requests: 2, window_ms: "1h" }],
    }),
    settingsRow({ cors: { origins: ["https://other.test"] } }, "b"),
  ]);
  const flags = [
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND",
    "--no-proxy-server",
  ];
  expect(JSON.parse(await textOfPage(`http://www.ui.test:${pagePort}/`, flags))).toEqual({
    signedIn: '200 "1"',
    otherMethod: "NetworkError",
    anonymous: "401 AUTH_REQUIRED",
    limited: "429 RATE_LIMITED",
    otherOrigin: "NetworkError",
    otherOriginPreflight: "NetworkError",
  });
  expect(received).toEqual(["a PUT ada", "b GET undefined"]);
});

/** The requests are synchronous, because Chromium prints the page as soon as it has loaded. */
function pageFor(port: number): string {
  return `<!doctype html><link rel="icon" href="data:,"><body><script>
function send(app, method, isSignedIn) {
  const request = new XMLHttpRequest();
  request.open(method, "http://" + app + ".test:${port}/", false);
  request.withCredentials = isSignedIn;
  if (isSignedIn) request.setRequestHeader("Authorization", "Basic " + btoa("ada:secret"));
  try {
    request.send();
  } catch (error) {
    return error.name;
  }
  return request.status + " " + request.getResponseHeader(request.status < 400 ? "etag" : "patina-error");
}
document.body.textContent = JSON.stringify({
  signedIn: send("a", "PUT", true),
  otherMethod: send("a", "DELETE", true),
  anonymous: send("a", "PUT", false),
  limited: send("a", "PUT", true),
  otherOrigin: send("b", "GET", false),
  otherOriginPreflight: send("b", "PUT", false),
});
</script>`;
}
