/** Renders the chart with Helm, without a cluster. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { needs } from "../../support/peer-tests.ts";
import { ROOT } from "../../support/source-tree.ts";

function render(values: object = {}): string {
  const input = JSON.stringify({ image: { repository: "patina" }, region: "ams", ...values });
  const args = ["template", "patina", join(ROOT, "deploy/helm/patina"), "--values=-"];
  return execFileSync("helm", args, { input, encoding: "utf8", stdio: "pipe" });
}

function objectOf(output: string, kind: string): unknown {
  return parseAllDocuments(output)
    .find((one) => one.get("kind") === kind)
    ?.toJS();
}

describe("the chart", needs("kubernetes-helm"), () => {
  test("renders the same output twice, without NodeLocal DNSCache's port", () => {
    const output = render();
    expect(render()).toBe(output);
    expect(output).toContain("containerPort: 8880");
    expect(output).not.toContain("8080");
  });

  test("applies the values for the Service, the pods, the class and the source", () => {
    const spec = {
      loadBalancerSourceRanges: ["192.0.2.0/24"],
      loadBalancerIP: "192.0.2.1",
      loadBalancerClass: "example.test/lb",
      externalTrafficPolicy: "Cluster",
      allocateLoadBalancerNodePorts: false,
    };
    const scheduling = { priorityClassName: "high", affinity: { nodeAffinity: {} } };
    const output = render({
      ...scheduling,
      service: { ...spec, nodePorts: { http: 30_080 }, targetPorts: { https: "http" } },
      podAnnotations: { count: 1 },
      extraVolumes: [{ name: "pages", emptyDir: {} }],
      extraVolumeMounts: [{ name: "pages", mountPath: "/pages" }],
      defaultClass: true,
      defaultCertificate: "infra/tls",
    });
    expect(objectOf(output, "Service")).toMatchObject({
      spec: { ...spec, ports: [{ nodePort: 30_080 }, { port: 443, targetPort: "http" }] },
    });
    const volumes = [{}, {}, { name: "pages" }];
    const template = {
      metadata: { annotations: { count: "1", "prometheus.io/port": "9090" } },
      spec: { ...scheduling, volumes, containers: [{ volumeMounts: volumes }] },
    };
    expect(objectOf(output, "DaemonSet")).toMatchObject({ spec: { template } });
    expect(output).toContain('is-default-class: "true"');
    expect(output).toMatch(/KUBERNETES__DEFAULT_CERTIFICATE\s+value: "infra\/tls"/);
  });

  test.each([
    [{ service: { sourceRanges: ["192.0.2.0/24"] } }, "sourceRanges"],
    [{ service: { nodePorts: { tcp: 1 } } }, "tcp"],
    [{ resources: { limit: {} } }, "limit"],
    [
      { service: { type: "NodePort", loadBalancerSourceRanges: ["192.0.2.0/24"] } },
      "restricts only",
    ],
  ])("rejects %j", (values, text) => {
    expect(() => render(values)).toThrow(text);
  });
});
