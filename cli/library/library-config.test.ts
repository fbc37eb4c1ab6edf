import { parse } from "smol-toml";
import { expect, test } from "vitest";
import { configText, withLoopback } from "./library-config.ts";

test("configText produces TOML that parses back to the same object", () => {
  const config = {
    db: { path: 'a "quoted" \\ path\n\u007F\u2028é', schema_paths: [] },
    gossip: { bootstrap: ["[::1]:8787", "b:1"], tls: { client: { key_file: "k" } }, uplink: {} },
    fault: { udp_rtt_ms: { "127.0.0.1:8787": 1.5 }, enabled: true },
  };
  expect(parse(configText(config))).toEqual(config);
  expect(parse(configText({ log: { level: undefined } }))).toEqual({ log: {} });
});

test("configText rejects null and reports its key", () => {
  const config = { gossip: { bootstrap: ["a:1", null] } };
  expect(() => configText(config)).toThrow("config: gossip.bootstrap[1]: found null");
  expect(() => configText({ log: { level: null } })).toThrow("config: log.level: found null");
});

test("withLoopback starts no gossip unless the config asks for it, and never enables plaintext", () => {
  const gossipOf = (gossip: Readonly<Record<string, unknown>>): unknown =>
    withLoopback({ gossip }, "host-1")["gossip"];
  const defaults = { addr: "127.0.0.1:0", preset: "lan" };
  expect(gossipOf({})).toEqual({ ...defaults, standalone: true });
  for (const gossip of [
    { addr: "[::]:8787" },
    { bootstrap: ["a:1"] },
    { tls: {} },
    { plaintext: true },
  ])
    expect(gossipOf(gossip)).toEqual({ ...defaults, standalone: false, ...gossip });
});
