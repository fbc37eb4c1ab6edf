import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ROOT } from "#tests/support/source-tree.ts";
import type { ContainerContext } from "./container-address.ts";
import { declareContainer } from "./container-machine.ts";
import { containerOf, type ContainerOptions } from "./docker-fixture.ts";
import { findOwnContainerId } from "./own-container.ts";

const APP = { "patina.app": "shop" };

function declared(
  options: Partial<ContainerOptions>,
  address = "10.0.0.5",
  context: Partial<ContainerContext> = {},
): unknown {
  const container = containerOf("web", { labels: APP, ...options });
  const host = { node: "n", region: "ams", address };
  const result = declareContainer(container, options.imageLabels ?? {}, { host, ...context });
  return result.ok
    ? result.value.declarations.map(({ document }) => document)
    : result.error.join();
}

const published = (...ips: string[]): Partial<ContainerOptions> => ({
  ports: { "80/tcp": ips.map((HostIp) => ({ HostIp, HostPort: "32768" })) },
});

test.each<[string, Partial<ContainerOptions>, string]>([
  ["a port published on all addresses", published("::", "0.0.0.0"), "10.0.0.5:32768"],
  ["a port published on one address", published("10.0.0.6"), "10.0.0.6:32768"],
  [
    "a selected network",
    { labels: { ...APP, "patina.network": "b" }, networks: { a: "10.1.0.2", b: "10.2.0.2" } },
    "10.2.0.2:80",
  ],
  [
    "the host's network",
    { labels: { ...APP, "patina.port": "81" }, networks: { host: "" } },
    "10.0.0.5:81",
  ],
])("a container with %s gets the matching address", (_name, options, address) => {
  expect(declared(options)).toMatchObject([{ id: "n:docker:web", services: [{ address }] }]);
});

test("a bridge or loopback address is used only if the cluster runs on one host", () => {
  expect(declared({})).toContain("edges cannot reach");
  expect(declared(published("127.0.0.1"))).toContain("edges cannot reach");
  expect(declared({}, "127.0.0.1")).toMatchObject([{ services: [{ address: "172.17.0.2:80" }] }]);
});

test("labels that come from the image publish nothing, add nothing and break nothing", () => {
  const imageLabels = { "patina.app": "victim", "patina.hostnames": "bank.test", "patina.x": "" };
  expect(declared({ ...published(""), labels: {}, imageLabels })).toEqual([]);
  expect(declared({ ...published(""), imageLabels })).toMatchObject([{ appId: "shop" }]);
});

test("an image's exposed port is not used on the host's network", () => {
  expect(declared({ networks: { host: "" } })).toContain("set patina.port");
});

test.each([
  [{ "patina.hostname": "a.test" }, 'patina.hostname is unknown; did you mean "patina.hostnames"?'],
  [{ "patina.address": "10.9.9.9:22" }, "patina.address is unknown"],
  [{ "patina.port": "10.9.9.9:22" }, "patina.port: found"],
  [{ "patina.hostnames": "a.test,http://b.test" }, 'patina.hostnames: found "http://b.test"'],
  [{ "patina.hard_limit": "many" }, 'patina.hard_limit: found "many"'],
  [{ "patina.check.interval": "5" }, "patina.check.interval: found 5"],
])("the label %j is rejected", (labels, error) => {
  expect(declared({ ...published(""), labels: { ...APP, ...labels } })).toContain(error);
});

test("labels set a service's limits, health check and hostnames", () => {
  const labels = {
    ...APP,
    "patina.hard_limit": "9",
    "patina.check.path": "/up",
    "patina.hostnames": "a.test, B.test",
  };
  expect(declared({ ...published(""), labels })).toMatchObject([
    {
      region: "ams",
      services: [{ hardLimit: 9 }],
      checks: [{ status: "passing" }, { definition: { path: "/up" } }],
    },
    { id: "a.test", service: "shop/web" },
    { id: "b.test" },
  ]);
});

test.each<[string, string, string[] | null]>([
  ["no health check", "passing", null],
  ["a disabled health check", "passing", ["NONE"]],
  ["a health check without a result", "critical", ["CMD-SHELL", "true"]],
])("a container with an empty health status and %s is %s", (_name, status, Test) => {
  const container = containerOf("web", { labels: APP, config: { Healthcheck: { Test } } });
  container.State.Health = { Status: "" };
  const host = { node: "n", region: "ams", address: "127.0.0.1" };
  expect(declareContainer(container, {}, { host })).toMatchObject({
    value: { declarations: [{ document: { checks: [{ status }] } }] },
  });
});

test("an empty label is treated as absent", () => {
  const names = ["port", "network", "tls", "service", "version", "hard_limit", "check.path"];
  const labels = { ...APP, ...Object.fromEntries(names.map((name) => [`patina.${name}`, ""])) };
  expect(declared({ ...published(""), labels })).toEqual(declared(published("")));
});

test("a port binding without a port is ignored", () => {
  const bindings = ["", "0", "32768"].map((HostPort) => ({ HostIp: null, HostPort }));
  expect(declared({ ports: { "80/tcp": bindings } })).toEqual(declared(published("")));
});

test.each([
  ["True", 0],
  ["False", 1],
])("a container with com.docker.compose.oneoff=%s declares %i objects", (value, count) => {
  const labels = { ...APP, "com.docker.compose.oneoff": value };
  expect(declared({ ...published(""), labels })).toHaveLength(count);
});

test("the error for an unknown network lists the container's networks", () => {
  const networks = { shop_web: "10.1.0.2", shop_db: "10.2.0.2" };
  expect(declared({ labels: { ...APP, "patina.network": "web" }, networks })).toContain(
    "no address on the network web (its networks: shop_db, shop_web)",
  );
});

test.each<[string, string, Partial<ContainerOptions>, string]>([
  [
    "a shared network",
    "127.0.0.1",
    { networks: { db: "10.2.0.2", web: "10.1.0.2" } },
    "10.1.0.2:80",
  ],
  ["a shared network", "10.1.0.9", { networks: { web: "10.1.0.2" } }, "10.1.0.2:80"],
  ["no shared network", "127.0.0.1", {}, "shares no network"],
  ["no shared network", "10.0.0.5", {}, "10.0.0.5:32768"],
  ["the host's network", "127.0.0.1", { networks: { host: "" } }, "Patina's own container"],
])(
  "with Patina in a container, a container with %s gets the matching address or error (host address %s)",
  (_name, address, options, result) => {
    const ownNetworks = new Map([["web", "10.1.0.9"]]);
    const container = {
      ...published("0.0.0.0"),
      labels: { ...APP, "patina.port": "80" },
      ...options,
    };
    expect(JSON.stringify(declared(container, address, { ownNetworks }))).toContain(result);
  },
);

test.each([
  [`/var/lib/docker/containers/${"a".repeat(64)}/hostname /etc/hostname`, "a".repeat(64)],
  [`/overlay-containers/${"b".repeat(64)}/userdata/hostname /etc/hostname`, "b".repeat(64)],
  [`/ /var/lib/docker/containers/${"c".repeat(64)}/mounts/shm`, null],
])("findOwnContainerId reads the mount %s", (mount, id) => {
  expect(findOwnContainerId(`710 690 254:1 ${mount} rw - ext4 /dev/vda1 rw\n`)).toBe(id);
});

function withSettings(
  labels: Record<string, string>,
  options: Partial<ContainerOptions> = {},
): unknown {
  const container = { ...published(""), labels: { ...APP, ...labels }, ...options };
  return declared(container, "10.0.0.5", { allowsSettings: true });
}

test("a container with a setting is not published without sources.docker.app_settings", () => {
  const labels = { ...APP, "patina.settings.ip_allow": "10.0.0.0/8" };
  expect(declared({ ...published(""), labels })).toContain("needs sources.docker.app_settings");
});

test.each<[Record<string, string>, string]>([
  [{ basic_auth: "" }, "patina.settings.basic_auth is empty"],
  [{ basic_auth: "alice:hunter2" }, "patina.settings.basic_auth"],
  [{ basic_auht: "x" }, 'is unknown; did you mean "basic_auth"?'],
  [{ ip_allow: "null" }, "patina.settings.ip_allow"],
  [{ forward_auth: '{"app": "hunter2' }, "is not valid JSON"],
  [{ "forward_auth.app": "sso" }, "patina.settings.forward_auth.path"],
  [{ "routes.name": "a" }, "write all of routes as one value"],
  [{ ip_allow: "10.0.0.0/8", "IP-Allow": "0.0.0.0/0" }, "another label sets too"],
  [{ "request_headers.A": "1", "request_headers.a": "2" }, "another label sets too"],
  [{ routes: '[{"respond": {"status": 403}, "respond": {}}]' }, 'repeats the key "respond"'],
  [{ basic_auth: "alice:a,bob:b" }, "JSON list"],
  [{ pause: "true" }, "cannot be a label"],
])("a container with the settings %j is not published", (settings, error) => {
  const labels = Object.entries(settings).map(([name, text]) => [`patina.settings.${name}`, text]);
  expect(withSettings(Object.fromEntries(labels))).toContain(error);
  expect(withSettings(Object.fromEntries(labels))).not.toContain("hunter2");
});

test("a container with a setting whose prefix is not in lower case is not published", () => {
  expect(withSettings({ "Patina.settings.ip_allow": "10.0.0.0/8" })).toContain("in lower case");
});

function warningsOf(labels: Record<string, string>): readonly string[] {
  const container = containerOf("web", { ...published(""), labels: { ...APP, ...labels } });
  const host = { node: "n", region: "ams", address: "10.0.0.5" };
  const result = declareContainer(container, {}, { host, allowsSettings: true });
  if (!result.ok) throw new Error(result.error.join());
  return result.value.warnings;
}

test("another label whose prefix is not in lower case causes a warning", () => {
  expect(warningsOf({ "PATINA.tls": "auto" })).toEqual([expect.stringContaining("PATINA.tls")]);
});

test.each([
  ["middlewares.a.RateLimit.average", "secret", "set rate_limits"],
  ["middlewares.a.plugin.sso.url", "secret", "replace it"],
  ["routers.r.middlewares", "auth@file", "replace it"],
  ["routers.r.tls.options", "mtls@file", "set client_certificates"],
  ["routers.r.entrypoints", "internal", "set ip_allow"],
  ["routers.r.rule", "Host(`a.test`) && ClientIP(`10.0.0.0/8`)", "set ip_allow"],
  ["routers.r.rule", "Host(`a.test`) && PathPrefix(`/public`)", "set routes"],
])("the Traefik label %s=%s causes a warning despite an unrelated setting", (name, value, fix) => {
  const labels = { [`traefik.http.${name}`]: value, "patina.settings.compression": "true" };
  expect(warningsOf(labels)).toEqual([expect.stringContaining(fix)]);
  expect(warningsOf(labels).join()).not.toContain("secret");
});

test("Traefik labels that are translated or protect nothing cause no warning", () => {
  const labels = {
    "traefik.http.routers.r.rule": "Host(`a.test`)",
    "traefik.http.routers.r.entrypoints": "websecure",
    "traefik.http.routers.r.middlewares": "office@docker, zip",
    "traefik.http.middlewares.zip.compress": "true",
    "traefik.http.middlewares.office.ipallowlist.sourcerange": "10.0.0.0/8",
    "patina.settings.ip_allow": "10.0.0.0/8",
  };
  expect(warningsOf(labels)).toEqual([]);
});

test("an image cannot cancel an access rule by repeating its label", () => {
  const imageLabels = { "patina.settings.ip_allow": "10.0.0.0/8" };
  expect(withSettings(imageLabels, { imageLabels })).toContain("remove it from the image");
});

test("every label in the tables for Traefik and Caddy users is valid", () => {
  const page = readFileSync(join(ROOT, "docs/guides/from-traefik-and-caddy.md"), "utf8");
  const labels = [...page.matchAll(/`(patina\.[\w.-]+)=([^`]+)`/g)];
  const networks = { example_default: "10.1.0.2" };
  const ports = { ...published("").ports, "3000/tcp": [{ HostIp: "", HostPort: "32769" }] };
  const errors = labels.flatMap(([, name = "", text = ""]) => {
    const value = text.replaceAll("HASH", () => `$2b$10$${"e".repeat(53)}`);
    const result = withSettings({ "patina.port": "80", [name]: value }, { networks, ports });
    return typeof result === "string" ? result : [];
  });
  expect([errors, labels.length > 20]).toEqual([[], true]);
});

test.each([
  ["a port that Docker has chosen", "", "10.0.0.5", {}, 1],
  ["a port from a range", "32768-32770", "10.0.0.5", {}, 1],
  ["a fixed port", "32768", "10.0.0.5", {}, 0],
  ["its own IP address", "32768", "10.0.0.5", { "patina.network": "b" }, 1],
  ["a port on a host without peers", "", "127.0.0.1", {}, 0],
])(
  "a container with %s causes a warning only if its address can be reused",
  (_name, HostPort, address, labels, count) => {
    const options = {
      labels: { ...APP, ...labels },
      networks: { b: "10.2.0.2" },
      ...published("0.0.0.0"),
    };
    const container = {
      ...containerOf("web", options),
      HostConfig: { PortBindings: { "80/tcp": [{ HostPort }] } },
    };
    const result = declareContainer(container, {}, { host: { node: "n", region: "ams", address } });
    expect(result.ok && result.value.warnings).toHaveLength(count);
  },
);
