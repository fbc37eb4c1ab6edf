/** `patina check-ingresses`: reads a cluster's objects, and prints what would change with Patina. */
import { readFile } from "node:fs/promises";
import { buffer } from "node:stream/consumers";
import { stringify } from "yaml";
import { errorText } from "#base/errors.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { usageError } from "../../errors.ts";
import {
  type ClusterObjects,
  parseObjects,
} from "#proxy/control/sources/kubernetes/migration/cluster-objects.ts";
import {
  checkIngresses,
  type CheckOptions,
} from "#proxy/control/sources/kubernetes/migration/ingress-check.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { print, printJson, remark } from "../../terminal/output.ts";

type Ingress = ClusterObjects["ingresses"][number];

export interface IngressCheckOptions extends CheckOptions {
  readonly json?: boolean;
  readonly values?: boolean;
  readonly strict?: boolean;
}

export async function printIngressCheck(file: string, options: IngressCheckOptions): Promise<void> {
  const objects = parseObjects(await readInput(file));
  const all = objects.ingresses;
  const ingresses = all.filter((one) => [undefined, classOf(one)].includes(options.class));
  const wanted = options.class === undefined ? "" : ` of the class ${options.class}`;
  if (ingresses.length === 0) throw usageError(`the input has no Ingress${wanted}; ${HINT}`);
  const {
    findings,
    values,
    differences: general,
  } = checkIngresses({ ...objects, ingresses }, options);
  if (options.strict === true && findings.some(({ fails }) => fails))
    process.exitCode = EXIT.checkFailed;
  if (options.values === true) {
    const count = findings.filter(({ fails }) => fails).length;
    const text = `Ingresses that would fail or lose a protection with these values: ${count}. Omit --values to list them.`;
    for (const line of [...general, ...describeClasses(all, options.class)]) remark(line);
    if (count > 0) remark(text);
  }
  if (options.json === true) return printJson(options.values === true ? values : findings);
  // Helm reads YAML 1.1, in which `on` and `no` need quotes.
  const valueLines = stringify(values, { version: "1.1", aliasDuplicateObjects: false })
    .trimEnd()
    .split("\n");
  if (options.values === true) return print(valueLines);
  const changed = findings.filter(({ differences }) => differences.length > 0);
  for (const { ingress, fails, differences } of changed)
    print([
      `${ingress}: ${fails ? "would fail" : "would differ"}`,
      ...differences.map((one) => `  ${one}`),
    ]);
  const failing = changed.filter(({ fails }) => fails).length;
  print([
    `${findings.length - changed.length} unchanged, ${changed.length - failing} different, ${failing} failing`,
    ...describeClasses(all, options.class),
    "",
    "For all Ingresses:",
    ...[...general, ...ALWAYS].map((one) => `  ${one}`),
    ...(objects.services.length === 0
      ? ["  Not checked: Services, which are not in the input"]
      : []),
    "",
    "The results assume these Helm values. Review the hosts and destinations that they allow:",
    ...valueLines.map((line) => `  ${line}`),
  ]);
}

/** Warns about Ingresses that the selection omits, or that separate controllers serve today. */
export function describeClasses(all: readonly Ingress[], wanted: string | undefined): string[] {
  if (wanted !== undefined) {
    const count = all.filter((one) => classOf(one) === undefined).length;
    const text = `Skipped Ingresses without a class: ${count}. If ${wanted} is the default class, omit --class to check them.`;
    return count > 0 ? [text] : [];
  }
  const names = [...new Set(all.flatMap((one) => classOf(one) ?? []))].sort();
  const text = `The classes ${names.join(", ")} were checked as one. Patina serves all Ingresses on the same address, which would expose internal ones.`;
  return names.length > 1 ? [text] : [];
}

function classOf({ metadata, spec }: Ingress): string | undefined {
  return spec.ingressClassName ?? metadata.annotations?.["kubernetes.io/ingress.class"];
}

async function readInput(file: string): Promise<string> {
  if (file === "-" && process.stdin.isTTY) throw usageError(HINT);
  try {
    return decodeUserText(await (file === "-" ? buffer(process.stdin) : readFile(file)));
  } catch (error) {
    throw usageError(`cannot read ${file === "-" ? "stdin" : file}: ${errorText(error)}`);
  }
}

const HINT =
  "run kubectl get ing,ingressclass,svc,endpointslices,cm,deploy,ds -A -o yaml | patina check-ingresses";
const ALWAYS = [
  "ingress-nginx's defaults, such as HSTS and the body size limit of 1 MiB, apply only if the values set them",
  "Pods receive the scheme in X-Forwarded-Proto, and not in X-Scheme or X-Forwarded-Scheme",
  "Not checked: the contents of Secrets, and the names in their certificates",
];
