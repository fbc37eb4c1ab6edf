import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { parse, stringify } from "yaml";
import { parseObjects } from "#proxy/control/sources/kubernetes/migration/cluster-objects.ts";
import { checkIngresses } from "#proxy/control/sources/kubernetes/migration/ingress-check.ts";
import { print, remark } from "../../terminal/output.ts";
import { describeClasses, printIngressCheck } from "./check-ingresses.ts";

vi.mock("../../terminal/output.ts");

const USUAL_VALUES = {
  nginxAnnotations: true,
  defaultAnnotations: { "proxy-request-buffering": "on" },
};

const check = (...items: object[]) =>
  checkIngresses(parseObjects(stringify({ kind: "List", items })));

function controllerOf(flags: readonly string[], data: object = {}, namespace = "edge"): object[] {
  const metadata = { namespace, name: "old" };
  const args = ["/nginx-ingress-controller", "--configmap=$(POD_NAMESPACE)/old", ...flags];
  return [
    { kind: "Deployment", metadata, spec: { template: { spec: { containers: [{ args }] } } } },
    { kind: "ConfigMap", metadata, data },
  ];
}

function serviceOf(namespace: string, spec: object): object {
  return {
    kind: "Service",
    metadata: { namespace, name: "web" },
    spec: { ports: [{ name: "http", port: 80 }], ...spec },
  };
}

function ingressOf(
  key: string,
  host: string,
  written: Record<string, string> = {},
  secretName = "tls",
): object {
  const [namespace, name] = key.split("/");
  const annotations = Object.fromEntries(
    Object.entries(written).map(([one, value]) => [`nginx.ingress.kubernetes.io/${one}`, value]),
  );
  const backend = { service: { name: "web", port: { name: "http" } } };
  const rules = [{ host, http: { paths: [{ path: "/", pathType: "Prefix", backend }] } }];
  const spec = { ingressClassName: "nginx", rules, tls: [{ hosts: [host], secretName }] };
  return { kind: "Ingress", metadata: { namespace, name, annotations }, spec };
}

test("check-ingresses separates unchanged Ingresses from those that would differ or fail", () => {
  const items = [
    ingressOf("a/plain", "a.test", {
      "proxy-body-size": "0",
      "auth-url": "http://login.a.svc:4180/",
    }),
    ingressOf("a/tuned", "b.test", { "proxy-buffer-size": "8k" }),
    ingressOf("a/private", "c.test", { "auth-type": "basic", "auth-secret": "users" }),
    ingressOf("a/snippet", "d.test", { "server-snippet": "deny all;" }),
    ingressOf("b/shared", "b.test"),
  ];
  const { findings, values } = check(...items);
  expect(values).toEqual({
    ...USUAL_VALUES,
    sharedHosts: { "b.test": ["a", "b"] },
  });
  expect(findings.map(({ fails, differences }) => [fails, differences.join()])).toEqual([
    [false, ""],
    [false, expect.stringContaining("proxy-buffer-size has no effect")],
    [false, expect.stringContaining("DES")],
    [true, expect.stringContaining("server-snippet cannot be applied")],
    [false, expect.stringContaining("b.test in the value sharedHosts")],
  ]);
});

test("check-ingresses fails a tls entry without a Secret, unless the controller has a default", () => {
  const ingress = ingressOf("a/shop", "a.test", {}, "");
  expect(check(ingress).findings).toMatchObject([{ fails: true }]);
  expect(check(ingress, ...controllerOf(["--default-ssl-certificate", "edge/tls"]))).toMatchObject({
    findings: [{ fails: false }],
    values: { defaultCertificate: "edge/tls" },
  });
});

test.each([
  [["--enable-ssl-passthrough"], { sslPassthrough: true }],
  [["--enable-ssl-passthrough=false"], { ignoredAnnotations: ["ssl-passthrough"] }],
])("for ssl-passthrough with the arguments %j, check-ingresses prints %j", (flags, values) => {
  const ingress = ingressOf("a/shop", "a.test", { "ssl-passthrough": "true" });
  expect(check(ingress, ...controllerOf(flags))).toMatchObject({
    findings: [{ fails: false }],
    values,
  });
});

test("without the controller's arguments, check-ingresses asks whether ssl-passthrough applies", () => {
  const ingress = ingressOf("a/shop", "a.test", { "ssl-passthrough": "true" });
  const objects = parseObjects(stringify(ingress));
  const { findings, values } = checkIngresses(objects);
  expect(findings).toMatchObject([{ fails: true, differences: [expect.stringContaining("?")] }]);
  expect(values).not.toHaveProperty("sslPassthrough");
  expect(checkIngresses(objects, { sslPassthrough: "on" }).values["sslPassthrough"]).toBe(true);
  expect(checkIngresses(objects, { sslPassthrough: "off" })).toMatchObject({
    findings: [{ fails: false }],
    values: { ignoredAnnotations: ["ssl-passthrough"] },
  });
});

test.each([
  [undefined, false],
  ["kubernetes.io/tls", false],
  ["example.test/certificate", true],
])("for a TLS Secret of the type %s, check-ingresses reports a failure: %s", (type, fails) => {
  const secret = { kind: "Secret", metadata: { namespace: "a", name: "tls" }, type };
  expect(check(ingressOf("a/shop", "a.test"), secret).findings).toMatchObject([{ fails }]);
});

test.each(["server-snippet", "configuration-snippet"])(
  "check-ingresses fails a host without paths that redirects with a %s",
  (name) => {
    const written = ingressOf("a/shop", "a.test", { [name]: "return 301 https://new.test/;" });
    const ingress = { ...written, spec: { rules: [{ host: "a.test" }] } };
    expect(check(ingress).findings).toMatchObject([{ fails: true }]);
    const text = JSON.stringify(check(ingress).findings);
    expect(text).toContain(name);
    expect(text).not.toContain("backends");
  },
);

test("check-ingresses accepts a TLS Secret that also has the CA for client certificates", () => {
  const ingress = ingressOf("a/shop", "a.test", { "auth-tls-secret": "a/tls" });
  expect(check(ingress).findings).toMatchObject([{ fails: false }]);
});

test("check-ingresses fails an Ingress whose visitors cannot be sent to the sign-in page", () => {
  const written = { "auth-url": "http://login.a.svc/", "auth-signin": "https://$sso_host/start" };
  expect(check(ingressOf("a/shop", "a.test", written)).findings).toMatchObject([{ fails: true }]);
});

test("check-ingresses carries over the protections of the controller's ConfigMap and Service", () => {
  const data = {
    "whitelist-source-range": "10.0.0.0/8",
    "global-auth-url": "http://login.sso.svc/check",
    "use-proxy-protocol": "true",
    "proxy-real-ip-cidr": "10.1.0.0/16",
    "worker-processes": "2",
  };
  const service = { type: "LoadBalancer", loadBalancerSourceRanges: ["192.0.2.0/24"] };
  const result = check(
    ingressOf("a/shop", "a.test"),
    serviceOf("edge", service),
    ...controllerOf(["--publish-service=edge/web"], data),
  );
  expect(result.findings).toMatchObject([{ fails: false }]);
  expect(result.differences).toContain("The ConfigMap's worker-processes is not translated");
  expect(result.values).toMatchObject({
    defaultAnnotations: {
      "whitelist-source-range": "10.0.0.0/8",
      "auth-url": data["global-auth-url"],
    },
    authDestinations: ["http://login.sso.svc"],
    env: { PATINA__PROXY__PROXY_PROTOCOL_FROM: ["10.1.0.0/16"] },
    service,
  });
});

test.each([
  { "enable-modsecurity": "true" },
  { "server-snippet": "deny all;" },
  { "use-proxy-protocol": "true" },
])("check-ingresses fails every Ingress if the ConfigMap has %j", (data) => {
  expect(check(ingressOf("a/shop", "a.test"), ...controllerOf([], data)).findings).toMatchObject([
    { fails: true },
  ]);
});

test.each(["nginx", "internal"])(
  "check-ingresses selects one of two controllers by the IngressClass %s, and fails without it",
  (name) => {
    const office = { "whitelist-source-range": "10.0.0.0/8" };
    const items = [
      ingressOf("a/shop", "a.test"),
      ...controllerOf([], { "proxy-body-size": "0" }),
      ...controllerOf(["--controller-class=a.test/office"], office, "office"),
    ];
    const run = () =>
      checkIngresses(parseObjects(stringify({ kind: "List", items })), { class: name });
    expect(run().findings).toMatchObject([{ fails: true }]);
    expect(run().values).toEqual(USUAL_VALUES);
    items.push({ kind: "IngressClass", metadata: { name }, spec: { controller: "a.test/office" } });
    expect(run()).toMatchObject({
      findings: [{ fails: false }],
      values: { defaultAnnotations: office },
    });
  },
);

test("check-ingresses finds the missing ports and the external destinations of Services", () => {
  const labels = { "kubernetes.io/service-name": "web" };
  const { findings, values } = check(
    ...["a", "b", "c"].map((one) => ingressOf(`${one}/shop`, `${one}.test`)),
    serviceOf("a", { ports: [{ port: 81 }] }),
    serviceOf("b", { type: "ExternalName", externalName: "files.test" }),
    serviceOf("c", {}),
    {
      kind: "EndpointSlice",
      metadata: { namespace: "c", labels },
      endpoints: [{ addresses: ["192.0.2.9"] }],
    },
  );
  expect(findings.map(({ fails }) => fails)).toEqual([true, false, false]);
  expect(values).toMatchObject({ externalNames: ["files.test"], externalNetworks: ["192.0.2.9"] });
});

test("a failure changes the exit code only with --strict, and --values prints a values file", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-ingresses-"));
  onTestFinished(() => {
    process.exitCode = undefined;
    rmSync(directory, { recursive: true });
  });
  const file = join(directory, "cluster.yaml");
  writeFileSync(file, stringify(ingressOf("a/shop", "a.test", {}, "")));
  await printIngressCheck(file, {});
  await printIngressCheck(file, { strict: true, values: true, defaultCertificate: "edge/tls" });
  const lines = [vi.mocked(print).mock.lastCall?.[0]].flat();
  expect(parse(lines.join("\n"))).toEqual({
    ...USUAL_VALUES,
    defaultCertificate: "edge/tls",
  });
  expect(process.exitCode).toBeUndefined();
  await printIngressCheck(file, { strict: true });
  expect(process.exitCode).toBe(15);
  await printIngressCheck(file, { values: true });
  expect(remark).toHaveBeenLastCalledWith(expect.stringContaining("with these values: 1."));
});

test("check-ingresses reads the API server's list", () => {
  const items = [{ ...ingressOf("a/plain", "a.test"), kind: undefined }];
  const text = stringify({ kind: "IngressList", items });
  expect(parseObjects(text).ingresses).toMatchObject([{ metadata: { name: "plain" } }]);
});

test("check-ingresses warns about skipped Ingresses without a class, and about merged classes", () => {
  const all = [{ ingressClassName: "nginx" }, { ingressClassName: "internal" }, {}].map((spec) => ({
    metadata: { name: "a" },
    spec,
  }));
  expect(describeClasses(all, "nginx").join()).toContain("without a class: 1");
  expect(describeClasses(all, undefined).join()).toContain("internal, nginx were checked as one");
  expect(describeClasses(all.slice(1), undefined)).toEqual([]);
});

test.each([
  ["a: [", "not YAML"],
  ["kind: Ingress\nmetadata: {name: a}", "invalid at spec"],
])("check-ingresses rejects %j", (text, message) => {
  expect(() => parseObjects(text)).toThrow(message);
});
