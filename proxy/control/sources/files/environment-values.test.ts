import { expect, test } from "vitest";
import { readDocumentFile } from "./document-file.ts";
import type { Environment } from "./environment-values.ts";

const HOST: Environment = {
  allowed: ["DOMAIN", "SITE_*"],
  values: {
    DOMAIN: "a.test",
    SITE_PORT: "81",
    SITE_EMPTY: "",
    SITE_ODD: "a, b: ${KEY}",
    KEY: "s3cret",
  },
};
const read = (text: string, environment: Environment | undefined) =>
  readDocumentFile("a.yaml", Buffer.from(text), "yaml", "one", environment);
const site = (fields: string) => `expand_env: true\nsites:\n- {hostnames: a.test, ${fields}}`;
const header = (value: string) => site(`backends: 80, request_headers: {x-a: '${value}'}`);

test.each([
  ["www.${DOMAIN}:${SITE_PORT}", "www.a.test:81"],
  ["${SITE_UNSET:-b} ${SITE_EMPTY:-c} ${DOMAIN:-d}${SITE_UNSET:-}", "b c a.test"],
  ["${SITE_ODD}", "a, b: ${KEY}"],
  ["$${DOMAIN} $DOMAIN $2b$10$$", "${DOMAIN} $DOMAIN $2b$10$$"],
])("%s expands to %s", (written, value) => {
  const { objects, errors } = read(header(written), HOST);
  expect(errors).toEqual([]);
  expect(objects[0]?.body).toEqual({ settings: { request_headers: { "x-a": value } } });
});

test("a file without expand_env keeps a reference to an allowed variable as text", () => {
  const { objects } = read(header("${DOMAIN}").replace("expand_env: true", ""), HOST);
  expect(objects[0]?.body).toEqual({ settings: { request_headers: { "x-a": "${DOMAIN}" } } });
});

test.each([site("backends: '${B}'"), site("backends: [80, '${B}']"), header("${B}")])(
  "a message about a reference in a file without expand_env recommends that key: %j",
  (text) => {
    const { errors, warnings } = read(text.replace("expand_env: true", ""), HOST);
    expect([...errors, ...warnings]).toEqual([expect.stringContaining("add expand_env: true")]);
  },
);

test("an escaped reference causes no warning, unlike another proxy's placeholder", () => {
  expect(read(header("$${DOMAIN}"), HOST).warnings).toEqual([]);
  expect(read(header("$remote_addr"), HOST).warnings).toHaveLength(1);
});

test("variables are expanded in TOML, and in YAML templates only where they are used", () => {
  const toml = 'expand_env = true\n[[sites]]\nhostnames = "${DOMAIN}"\nbackends = "${SITE_PORT}"';
  const yaml = `x-unused: "\${KEY}"\nx-port: &port "\${SITE_PORT}"\n${site("backends: *port")}`;
  const { objects } = read(site("backends: 81"), HOST);
  expect(readDocumentFile("a", Buffer.from(toml), "toml", "one", HOST)).toMatchObject({
    objects,
    errors: [],
  });
  expect(read(yaml, HOST)).toMatchObject({ objects, errors: [] });
});

test.each([
  ["backends: '${SITE_UNSET}'", /^a.yaml:3:23: the variable SITE_UNSET is unset or empty/],
  ["backends: 80, ip_deny: '${SITE_EMPTY}'", /SITE_EMPTY is unset or empty/],
  ["backends: '${KEY}'", /KEY is not allowed; add it to sources.files.env/],
  ["backends: '${KEY:-80}'", /KEY is not allowed/],
  ["backends: '${DOMAIN_2}'", /DOMAIN_2 is not allowed/],
  ["backends: '${SITE_PORT'", /expected \$\{NAME\}/],
  ["backends: 80, paths: {'/${DOMAIN}': 81}", /not in keys/],
])("a site with %s has one error", (fields, error) => {
  expect(read(site(fields), HOST).errors).toEqual([expect.stringMatching(error)]);
});

test("a file with expand_env is invalid outside a watched directory", () => {
  expect(read(header("${DOMAIN}"), undefined)).toMatchObject({
    objects: [],
    errors: [expect.stringMatching(/^a.yaml:1:1: expand_env: .* watched directory/)],
  });
});

test("an offline check warns about unset variables, and still reports the other mistakes", () => {
  const offline = { allowed: null, values: {}, isOffline: true };
  const text = `expand_env: true
sites:
- {hostnames: 'www.\${A}', backends: '\${B}', paths: {/a: 'web:\${C}'}, ip_allow: ['\${D}']}
- {hostnames: '\${E}', backends: 80, forward_auth: '\${F}', auth_paths: /a, check: '\${G}'}
- {hostnames: 'old.\${A}', redirect: 'www.\${A}', tls: '\${H}'}`;
  const { errors, warnings } = read(text, offline);
  expect(errors).toEqual([]);
  expect(warnings).toEqual(Array(10).fill(expect.stringContaining("is not available here")));
  expect(read(text.replace("80,", "80, via: maybe,"), offline).errors).toEqual([
    expect.stringContaining('via: found "maybe"'),
  ]);
});

test("a YAML alias that contains itself is reported as invalid", () => {
  expect(read(site("backends: 80, x: &x [*x]"), HOST).errors).toEqual([
    expect.stringContaining("is inside the value"),
  ]);
});
