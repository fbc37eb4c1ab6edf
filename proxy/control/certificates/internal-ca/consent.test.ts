/** Tests that the sources request the internal CA only with the operator's consent. */
import { expect, test } from "vitest";
import { kubernetesSection } from "../../../config/kubernetes-section.ts";
import { TranslatorFixture } from "../../sources/kubernetes/translator-fixture.ts";
import { createTranslatorSettings } from "../../sources/kubernetes/translator-settings.ts";
import { declareWorkload } from "../../sources/labels.ts";

const HOST = { node: "edge", region: "ams", address: "192.0.2.1" };

test("the label patina.tls=internal needs sources.internal_tls", () => {
  const workload = {
    source: "docker",
    machineId: "nas-1",
    labels: new Map(Object.entries({ app: "nas", hostnames: "nas.lan", tls: "internal" })),
    state: "started",
    status: "passing",
    address: { host: "192.0.2.1", port: 80 },
  } as const;
  expect(declareWorkload(workload, HOST)).toMatchObject({
    error: [expect.stringContaining("sources.internal_tls")],
  });
  expect(declareWorkload(workload, { ...HOST, allowsInternalTls: true })).toMatchObject({
    value: { declarations: [{}, { document: { tls: "internal" } }] },
  });
});

test.each([
  [undefined, []],
  [[], ["nas.lan"]],
  [["office.org"], ["nas.lan", "wiki.office.org"]],
])("with the zones %j, the Ingresses for %j use the internal CA", (internalZones, expected) => {
  const host = { ...HOST, servesHttps: true, internalZones };
  const cluster = new TranslatorFixture(
    createTranslatorSettings(kubernetesSection.parse({}), host),
  );
  for (const [at, name] of ["nas.lan", "wiki.office.org", "shop.org"].entries())
    cluster.ingress(`apps/i${at}`, name);
  cluster.settle();
  const internal = [...cluster.outputs.values()].filter(
    (output) => "body" in output && "tls" in output.body,
  );
  expect(internal.map(({ id }) => id).toSorted()).toEqual(expected);
});
