import { expect, test } from "vitest";
import { configFile, type PatinaConfig } from "./config.ts";
import { withMissingDefaults } from "./missing-defaults.ts";

const CONFIG = configFile.parse({
  db: { path: "patina.db" },
  gossip: { addr: "127.0.0.1:0", plaintext: true },
  proxy: { http: "127.0.0.1:0", response_timeout_ms: 1_234 },
});

test("a complete config is not changed", () => {
  expect(withMissingDefaults(CONFIG, "edge")).toEqual(CONFIG);
});

test("missing sections and nested keys get their defaults", () => {
  const { sources: _sources, ...sections } = CONFIG;
  const { app_share_max: _share, ...proxy } = CONFIG.proxy;
  const { exempt_paths: _paths, ...overload } = proxy.overload;
  const earlier = { ...sections, proxy: { ...proxy, overload } } as PatinaConfig;
  expect(withMissingDefaults(earlier, "edge")).toEqual(CONFIG);
});

test("a config that 0.8 saved keeps that version's behaviour for the keys that it left unset", () => {
  const saved = {
    ...CONFIG,
    local_services: { token_ports: "granted" },
    sites: {},
  } as PatinaConfig;
  expect(withMissingDefaults(saved, "edge")).toMatchObject({
    local_services: { tcp_connect_as: "local", token_containers: "all", token_ports: "granted" },
    sites: { limit_profile: "standard" },
  });
});
