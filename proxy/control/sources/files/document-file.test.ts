import { expect, test } from "vitest";
import { readDocumentFile, type DocumentFile } from "./document-file.ts";
import { formatOf } from "./file-extensions.ts";

const read = (name: string, text: string): DocumentFile =>
  readDocumentFile(name, Buffer.from(text), formatOf(name)!);

const FILES = {
  "a.toml": `[[apps]]
id = "shop"
settings = { body_bytes_max = "1MB" }
[[machines]]
id = "m"
app = "shop"
state = "started"
[[machines.services]]
name = "web"
address = "192.0.2.1:80"
`,
  "a.YML": `apps:
  - { id: shop, settings: { body_bytes_max: 1MB } }
---
x-shop: &shop { app: shop, state: started }
machines:
  - <<: *shop
    id: m
    services:
      - name: web
        address: 192.0.2.1:80
`,
  "a.json": `{"apps": [{"id": "shop", "settings": {"body_bytes_max": "1MB"}}],
 "machines": [{"id": "m", "app": "shop", "state": "started",
   "services": [{"name": "web", "address": "192.0.2.1:80"}]}]}`,
};

test("TOML, YAML and JSON files declare the same objects, also with a BOM, CRLF or CR", () => {
  const [first, ...others] = Object.entries(FILES).flatMap(([name, text]) =>
    [text, text.replaceAll("\n", "\r"), `\uFEFF${text.replaceAll("\n", "\r\n")}`].map((saved) =>
      read(name, saved).objects.map(({ declaration }) => declaration),
    ),
  );
  expect(first).toMatchObject([
    { kind: "apps", document: { settings: expect.stringContaining("body_bytes_max") } },
    { kind: "machines", document: { id: "m", services: [{ address: "192.0.2.1:80" }] } },
  ]);
  for (const other of others) expect(other).toEqual(first);
});

test.each([
  ["a.toml", "10:1"],
  ["a.YML", "10:9"],
  ["a.json", "3:33"],
] as const)("a misspelled field in %s is reported at %s with a suggestion", (name, position) => {
  expect(read(name, FILES[name].replace("address", "adress")).errors[0]).toBe(
    `${name}:${position}: machine m: services.0.adress: unknown field; did you mean "address"?`,
  );
});

test.each([
  ["f.toml", "[[machine]]\nid = 'm'", /^f.toml:1:3: .*did you mean "machines"/],
  ["f.toml", "[machines]\nid = 'm'", /^f.toml:1:2: .*\[\[machines]]/],
  ["f.toml", "id = m", /^f.toml:1:6: not valid TOML/],
  ["f.json", '[{"id": "m"},\n]', /^f.json:2:1: not valid JSON/],
  ["f.toml", "id =\u00a0'm'", /has a non-breaking space/],
  ["f.json", '{"apps": [{"id": "a"}],\n"\\u0061pps" : []}', /^f.json:2:1: the key .* is repeated/],
  ["f.json", '{"apps": [{"id": "}", "settings": {}, "settings": {}}]}', /"settings" is repeated/],
  ["f.json", "null", /expected a machine/],
  ["f.yaml", "id: a\nid: b", /^f.yaml:2:1: not valid YAML/],
  ["f.yaml", "id: 007", /^f.yaml:1:1: .*put it in quotes/],
  ["f.yaml", "machines:\n", /expected a list/],
  ["f.yaml", "apps: [{id: a}, {id: a}]", /^f.yaml:1:18: app a is defined twice/],
  ["f.yaml", "apps: [{id: a, via: false}]", /belong under "settings"/],
  [
    "f.yaml",
    "apps:\n- id: a\n  settings:\n    body_timeout: 1h",
    /^f.yaml:4:5: .*mean "body_timeout_ms"/,
  ],
])("%s with the content %j is rejected", (name, text, error) => {
  expect(read(name, text).errors).toEqual([expect.stringMatching(error)]);
});

test("YAML aliases that expand exponentially are rejected", () => {
  const levels = Array.from({ length: 30 }, (_, n) => `x-${n + 1}: &a${n + 1} [*a${n}, *a${n}]`);
  expect(read("f.yaml", ["x-0: &a0 [1]", ...levels].join("\n")).errors).toEqual([
    expect.stringContaining("alias"),
  ]);
});
