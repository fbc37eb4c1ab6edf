/** Runs a standalone edge with two threads under its supervisor, in front of one app. */
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { generatedToken } from "./host-files.ts";
import { startPatina } from "./process-fixture.ts";
import { get, send, until } from "./request-fixture.ts";

/** The app `shop` has the hostname `shop.test`. `/` is requested until it is routed. */
export async function startStandalone(env: Record<string, string>, listener: RequestListener) {
  await using stack = new AsyncDisposableStack();
  const directory = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-standalone-")));
  const app = stack.use(createServer(listener));
  await once(app.listen(0, "127.0.0.1"), "listening");
  const [http, api, health] = (await freePorts(3)) as [number, number, number];
  const config = join(directory.path, "patina.toml");
  const lines = [
    `proxy.http = "127.0.0.1:${http}"`,
    `api.addr = "127.0.0.1:${api}"`,
    `telemetry.prometheus.addr = "127.0.0.1:${health}"`,
  ];
  writeFileSync(config, lines.join("\n"));
  const edge = startPatina(["run", "--config", config], {
    env: { ...TOLERANT_CONFIG, PATINA__PROXY__THREADS: "2", ...env },
  });
  stack.defer(() => edge.end());
  await until("the edge is ready", async () => (await get(health, "/readyz")).status === 200);
  const address = `127.0.0.1:${(app.address() as AddressInfo).port}`;
  const token = generatedToken(join(directory.path, "patina.db"));
  const headers = { authorization: `Bearer ${token}` };
  const callApi = (method: string, path: string, document?: object) =>
    send(api, path, { method, headers, ...(document && { body: JSON.stringify(document) }) });
  const services = [{ name: "web", address }];
  const documents = {
    "/v1/hostnames/shop.test": { app: "shop", service: "web" },
    "/v1/machines/shop-1": { app: "shop", region: "local", state: "started", services },
  };
  for (const [path, document] of Object.entries(documents)) {
    const { status, text } = await callApi("PUT", path, document);
    if (status !== 200) throw new Error(`${path}: ${status} ${text}`);
  }
  const ask = (path: string, headers: Record<string, string> = {}) =>
    send(http, path, { headers: { host: "shop.test", ...headers } });
  await until("the app is routed", async () => (await ask("/")).status === 200);
  const resources = stack.move();
  return {
    edge,
    config,
    http,
    api,
    callApi,
    health,
    ask,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}
