import { expect, test } from "vitest";
import { redactedConfig } from "#cli/config/redacted-config.ts";
import { configFile } from "../config/config.ts";
import { tracingSettingsOf } from "./tracing-settings.ts";

const ON = { endpoint: "http://file.test" };

/** `variables` are named without their `OTEL_` prefix. */
function resolve(variables: Record<string, string>, tracing: object = {}) {
  const warnings: string[] = [];
  const config = configFile.parse({ replica: { node: "edge-1", region: "ams" }, tracing });
  const named = Object.entries(variables).map(([name, value]) => [`OTEL_${name}`, value]);
  const settings = tracingSettingsOf(config, Object.fromEntries(named), (text) =>
    warnings.push(text),
  );
  return { ...settings, warnings };
}

test.each<[Record<string, string>, object, string | undefined]>([
  [{}, {}, undefined],
  [{ EXPORTER_OTLP_ENDPOINT: "" }, ON, "http://file.test/v1/traces"],
  [{}, { endpoint: "https://file.test/own" }, "https://file.test/own"],
  [{ EXPORTER_OTLP_ENDPOINT: "http://a.test:1/base/" }, ON, "http://a.test:1/base/v1/traces"],
  [
    { EXPORTER_OTLP_ENDPOINT: "http://a.test", EXPORTER_OTLP_TRACES_ENDPOINT: "http://b.test" },
    ON,
    "http://b.test/",
  ],
  [{ TRACES_EXPORTER: "console,OTLP" }, {}, "http://localhost:4318/v1/traces"],
  [{ TRACES_EXPORTER: "none" }, ON, undefined],
  [{ SDK_DISABLED: "TRUE" }, ON, undefined],
  [{ TRACES_SAMPLER: "always_off" }, ON, undefined],
])("the variables %j and the section %j export to %s", (variables, tracing, url) => {
  const { exporter, warnings } = resolve(variables, tracing);
  expect([exporter?.url, warnings]).toEqual([url, []]);
});

test.each([
  ["", 0.5, true],
  ["always_on", 1, false],
  ["traceidratio", 0.25, false],
  ["parentbased_always_on", 1, true],
  ["parentbased_always_off", 0, true],
  ["ParentBased_TraceIdRatio", 0.25, true],
])("the sampler %j has the ratio %d", (name, ratio, isParentBased) => {
  const variables = { TRACES_SAMPLER: name, TRACES_SAMPLER_ARG: "0.25" };
  const { sampler } = resolve(variables, { ...ON, sample_ratio: 0.5 });
  expect(sampler).toMatchObject({ ratio, isParentBased });
});

test("the exporter's variables override the section, and those for traces override the general ones", () => {
  const variables = {
    EXPORTER_OTLP_HEADERS: "general=1",
    EXPORTER_OTLP_TRACES_HEADERS: "Authorization = Basic%20YQ==, x=1",
    EXPORTER_OTLP_COMPRESSION: "gzip",
    EXPORTER_OTLP_TIMEOUT: "0",
    BSP_SCHEDULE_DELAY: "7",
    BSP_EXPORT_TIMEOUT: "8",
    BSP_MAX_QUEUE_SIZE: "9",
    SERVICE_NAME: "front",
    RESOURCE_ATTRIBUTES: "service.name=other,team=a%2Cb",
  };
  const headers = ["authorization: old", "X-Kept: a: b"];
  expect(resolve(variables, { ...ON, headers }).exporter).toEqual({
    url: "http://file.test/v1/traces",
    headers: { authorization: "Basic YQ==", x: "1", "x-kept": "a: b" },
    isGzip: true,
    resource: {
      "service.name": "front",
      "service.instance.id": "edge-1",
      "cloud.region": "ams",
      team: "a,b",
    },
    timeoutMs: 2 ** 31 - 1,
    exportTimeoutMs: 8,
    batchDelayMs: 7,
    batchSpansMax: 9,
    queuedSpansMax: 9,
  });
});

test.each([
  ["SDK_DISABLED", "yes"],
  ["TRACES_EXPORTER", "zipkin"],
  ["TRACES_SAMPLER", "xray"],
  ["TRACES_SAMPLER_ARG", "1.5"],
  ["EXPORTER_OTLP_ENDPOINT", "collector:4317"],
  ["EXPORTER_OTLP_PROTOCOL", "grpc"],
  ["EXPORTER_OTLP_HEADERS", "key=secret%0D%0A"],
  ["EXPORTER_OTLP_TIMEOUT", "-5"],
  ["BSP_MAX_QUEUE_SIZE", "00"],
  ["RESOURCE_ATTRIBUTES", "a=1,b=%zz"],
])("OTEL_%s=%s is ignored with a warning that omits the value", (name, value) => {
  const base = { TRACES_SAMPLER: "parentbased_traceidratio" };
  const { warnings, ...settings } = resolve({ ...base, [name]: value }, ON);
  expect({ ...settings, warnings: [] }).toEqual(resolve(base, ON));
  expect(warnings).toEqual([expect.stringContaining(`OTEL_${name} is ignored`)]);
  expect(warnings[0]).not.toContain(value);
});

test("the collector's credentials are redacted when the config is printed", () => {
  const tracing = { endpoint: "https://user:hunter2@a.test", headers: ["x-key: hunter2"] };
  expect(JSON.stringify(redactedConfig({ tracing }))).not.toContain("hunter2");
});
