/** Tests the probe of an HTTPS service behind a real relay. */
import { createServer } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { type RelaySetup, setUpRelay } from "../../../relay/relay-fixture.ts";
import { TEST_SOCKETS } from "../../../testing/test-sockets.ts";
import type { AppTls } from "../../../tls/upstream-tls.ts";
import type { ExplainedRoute } from "../../../table-builder/route-views.ts";
import type { DiagnosedEdge } from "./steps.ts";
import { probeUpstreams } from "./upstream-probe.ts";

let platform: Platform;
beforeAll(async () => {
  platform = await Platform.create();
  await platform.add("worker");
});
afterAll(() => platform[Symbol.asyncDispose]());

const trusted = (): AppTls => ({ ca: platform.read("first", "tls/ca.pem") });

test("the probe of a relayed service accepts a trusted certificate", async () => {
  expect(await probe(trusted())).toMatchObject([{ result: "ok" }, { result: "ok" }]);
});

test.each<[string, () => AppTls, RegExp, RelaySetup["app"]?]>([
  ["an unknown CA", () => ({}), /unable to verify|self-signed/],
  ["another fingerprint", () => ({ fingerprint: ["0".repeat(64)] }), /fingerprint/],
  ["another name", () => ({ ...trusted(), server_name: "wrong.test" }), /wrong\.test/],
  [
    "no TLS",
    trusted,
    /handshake failed/,
    (socket) => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n"),
  ],
  ["an early close", trusted, /handshake failed/, (socket) => socket.destroy()],
])(
  "the probe of a relayed service with %s fails, and recommends upstream_tls",
  async (_title, tls, message, app) => {
    expect(await probe(tls(), app)).toMatchObject([
      { step: "relay", result: "ok" },
      {
        result: "failed",
        message: expect.stringMatching(message),
        remedy: expect.stringContaining("upstream_tls"),
      },
    ]);
  },
);

async function probe(tls: AppTls, app?: RelaySetup["app"]) {
  const [cert, key] = ["server.pem", "host.key"].map((file) =>
    platform.read("worker", `tls/${file}`),
  );
  const server = createServer({ cert, key }, (socket) =>
    socket.on("error", () => undefined).resume(),
  );
  const {
    service,
    address: relay,
    stateFolder,
    conditions,
  } = await setUpRelay(platform, TEST_SOCKETS, {
    app: app ?? ((socket) => server.emit("connection", socket)),
  });
  const candidate = {
    machine: "m",
    service: "web",
    address: { host: service.host, port: service.port },
    via: { name: "worker", relay, app: "shop" },
    node: "worker",
    region: "",
    isRegion: false,
    isTls: true,
    avoidedFor: "",
  };
  const edge = { config: platform.config("first"), stateFolder, log: conditions.log };
  const route: Partial<ExplainedRoute> = {
    candidates: [candidate],
    settings: [{ name: "upstream_tls", value: tls } as ExplainedRoute["settings"][number]],
  };
  return await probeUpstreams(edge as DiagnosedEdge, route as ExplainedRoute);
}
