import { expect, test } from "vitest";
import { configFile } from "#proxy/config/config.ts";
import { readableSecrets } from "./readable-secrets.ts";

const CONFIG = configFile.parse({
  api: { authz: { "bearer-token": "geheim" } },
  checkpoints: { target: "s3://bucket/prefix", s3: { endpoint: "https://store.example" } },
  gossip: {
    tls: {
      cert_file: "/etc/patina/server.pem",
      key_file: "/etc/patina/server.key",
      ca_file: "/etc/patina/ca.pem",
      client: { cert_file: "/etc/patina/client.pem", key_file: "/etc/patina/client.key" },
    },
  },
});
const OPEN = {
  "/": 0o755,
  "/etc": 0o755,
  "/etc/patina": 0o755,
  "/etc/patina/server.pem": 0o644,
  "/etc/patina/server.key": 0o644,
  "/etc/patina/client.key": 0o640,
  "/etc/patina/patina.toml": 0o644,
};

test("readableSecrets reports world-readable keys and tokens, but not certificates", () => {
  expect(found(OPEN)).toEqual(["/etc/patina/patina.toml", "/etc/patina/server.key"]);
  const others = 'endpoint = "https://store.example" # the token is in the environment';
  expect(found(OPEN, others)).toEqual(["/etc/patina/server.key"]);
});

test("readableSecrets ignores files in a directory that other users cannot enter", () => {
  expect(found({ ...OPEN, "/etc/patina": 0o750 })).toEqual([]);
});

function found(
  modes: Readonly<Record<string, number>>,
  text = 'bearer-token = "geheim"',
): string[] {
  const files = { modeOf: (path: string) => modes[path] ?? null, textOf: () => text };
  const lines = readableSecrets({ config: CONFIG, file: "/etc/patina/patina.toml" }, files);
  return lines.map((line) => line.slice(0, line.indexOf(":")));
}
