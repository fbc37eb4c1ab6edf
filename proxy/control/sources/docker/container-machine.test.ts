import { expect, test } from "vitest";
import { declareContainer } from "./container-machine.ts";
import { containerOf, type ContainerOptions } from "./docker-fixture.ts";

const APP = { "patina.app": "shop" };

function declared(options: Partial<ContainerOptions>, address = "10.0.0.5"): unknown {
  const container = containerOf("web", { labels: APP, ...options });
  const host = { node: "n", region: "ams", address };
  const result = declareContainer(container, options.imageLabels ?? {}, { host });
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
