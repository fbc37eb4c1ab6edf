/** Parses the output of `kubectl get` into the objects that matter for a move from ingress-nginx. */
import { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { locateOffsets } from "#base/text/key-positions.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { readYaml } from "../../yaml-documents.ts";
import type { Ingress } from "../core/resources.ts";

export type ClusterObjects = ReturnType<typeof parseObjects>;

/** Reads YAML or JSON with any number of objects and lists, and skips the objects of other kinds. */
export function parseObjects(input: string) {
  const documents = readYaml(input);
  if (!documents.ok) {
    const { offset, message } = documents.error;
    const { line } = locateOffsets(input)(offset);
    throw new PatinaError("USAGE", `the input is not YAML: line ${line}: ${message}`);
  }
  const objects = documents.value.flatMap(({ value }): unknown[] => {
    if (!isObject(value) || !Array.isArray(value["items"])) return [value];
    // The API server omits the kind of a list's items.
    const kind = String(value["kind"]).replace(/List$/, "");
    return value["items"].filter(isObject).map((item) => ({ kind, ...item }));
  });
  const read = <Value>(kind: string, schema: z.ZodType<Value>): Value[] =>
    objects
      .filter((object) => isObject(object) && object["kind"] === kind)
      .map((object, at) => {
        // Helm templates leave keys without a value, which the API server drops.
        const result = schema.safeParse(
          JSON.parse(JSON.stringify(object, (_key, value) => value ?? undefined)),
        );
        if (result.success) return result.data;
        const { path, message } = result.error.issues[0] ?? { path: [], message: "" };
        throw new PatinaError(
          "USAGE",
          `${kind} number ${at + 1} is invalid at ${path.join(".")}: ${message}`,
        );
      });
  const workloads = ["Deployment", "DaemonSet"].flatMap((kind) => read(kind, workload));
  return {
    ingresses: read("Ingress", ingress) as Ingress[],
    classes: read("IngressClass", z.object({ metadata, spec: z.object({ controller: text }) })),
    services: read("Service", service),
    slices: read("EndpointSlice", slice),
    configMaps: read("ConfigMap", z.object({ metadata, data: strings })),
    secrets: read("Secret", z.object({ metadata, type: z.string().default("Opaque") })),
    grants: read("ReferenceGrant", grant),
    pods: [
      ...workloads.map(({ metadata: own, spec: { template } }) => ({
        metadata: { ...own, ...template.metadata },
        spec: template.spec,
      })),
      ...read("Pod", z.object({ metadata, spec: podSpec })),
    ],
  };
}

const text = z.string().optional();
const strings = z.record(z.string(), z.coerce.string()).default({});
const words = z.array(z.coerce.string()).default([]);
const metadata = z.object({
  name: z.string().default(""),
  namespace: z.string().default("default"),
  creationTimestamp: text,
  labels: strings,
  annotations: strings,
});
const port = z.object({ name: text, number: z.int().optional() });
const backend = z.object({ service: z.object({ name: z.string(), port }).optional() });
const paths = z.array(z.object({ path: text, pathType: z.string(), backend }));
const ingress = z.object({
  metadata: metadata.extend({ name: z.string() }),
  spec: z.object({
    ingressClassName: text,
    defaultBackend: backend.optional(),
    tls: z.array(z.object({ hosts: z.array(z.string()).optional(), secretName: text })).optional(),
    rules: z.array(z.object({ host: text, http: z.object({ paths }).optional() })).optional(),
  }),
});
const servicePort = z.looseObject({ name: text, port: z.int(), appProtocol: text });
const service = z.object({
  metadata,
  spec: z
    .looseObject({
      type: text,
      externalName: text,
      selector: strings,
      ports: z.array(servicePort).default([]),
    })
    .prefault({}),
});
const slice = z.object({
  metadata,
  endpoints: z
    .array(z.object({ addresses: words, targetRef: z.object({}).optional() }))
    .default([]),
});
const references = z.array(z.looseObject({}));
const grant = z.object({ metadata, spec: z.object({ from: references, to: references }) });
const podSpec = z
  .object({
    containers: z.array(z.object({ image: text, command: words, args: words })).default([]),
  })
  .prefault({});
const podTemplate = z.object({ metadata: z.object({ labels: strings }).optional(), spec: podSpec });
const workload = z.object({
  metadata,
  spec: z.object({ template: podTemplate.prefault({}) }).prefault({}),
});
