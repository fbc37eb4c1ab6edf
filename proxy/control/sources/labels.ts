/** Converts `patina.*` Docker labels or Consul tags to a machine and its hostnames. */
import { hash } from "node:crypto";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { failure, success, type Result } from "#base/result.ts";
import { declare } from "./declaration.ts";
import type { Declaration } from "./source-update.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";

/** Label values by name, without the `patina.` prefix. */
export type Labels = ReadonlyMap<string, string>;

/** The host on which the containers or services run. */
export interface HostIdentity {
  readonly node: string;
  readonly region: string;
  /** The IP address at which edges reach this host. */
  readonly address: string;
  /** The value of `sources.internal_tls`. */
  readonly allowsInternalTls?: boolean;
}

export interface Workload {
  readonly source: "docker" | "consul";
  readonly machineId: string;
  readonly labels: Labels;
  readonly state: string;
  /** Null if the workload has no address at the moment. Its machine then has no services or checks. */
  readonly address: { readonly host: string; readonly port: number } | null;
  /** The health that the source reports. */
  readonly status: "passing" | "warning" | "critical";
}

export interface Declared {
  readonly declarations: readonly Declaration[];
  readonly warnings: readonly string[];
  /** The app that the messages are about, if it is known. */
  readonly app?: string | undefined;
  /** The reasons why the workload's service is missing from the declarations. */
  readonly problems?: readonly string[];
}

/** Returns the entries whose name starts with `patina.`, without that prefix. */
export function patinaLabels(entries: Iterable<readonly [string, string]>): Map<string, string> {
  return new Map(
    [...entries]
      .filter(([name]) => name.startsWith(PREFIX))
      .map(([name, value]) => [name.slice(PREFIX.length), value.trim()]),
  );
}

/** Returns an error for each unknown label. `extra` lists the labels that only this source has. */
export function unknownLabels(labels: Labels, extra: readonly string[] = []): string[] {
  const known = [...NAMES, ...extra];
  return [...labels.keys()]
    .filter((name) => !known.includes(name))
    .map((name) => {
      const hint = didYouMean(name, known).replace('"', `"${PREFIX}`);
      return `${PREFIX}${name} is unknown${hint || "; remove it or check its spelling"}`;
    });
}

/** Returns the machine and hostnames of a workload, or all the errors in its labels. */
export function declareWorkload(
  workload: Workload,
  { region, allowsInternalTls = false }: HostIdentity,
): Result<Declared, readonly string[]> {
  const { source, state, status } = workload;
  // A template with an unset variable produces an empty value.
  const labels = new Map([...workload.labels].filter(([, value]) => value !== ""));
  const app = labels.get("app");
  if (app === undefined) return failure([`${PREFIX}app is missing; set it to the ID of the app`]);
  if (labels.get("tls") === "internal" && !allowsInternalTls)
    return failure([`${PREFIX}tls: "internal" needs sources.internal_tls = true in the config`]);
  const service = labels.get("service") ?? "web";
  const checks: object[] = [{ name: source, service, status }];
  const probe = fieldsOf(labels, "check.", CHECK_FIELDS);
  if (Object.keys(probe).length > 0)
    checks.push({ name: "patina", service, type: "http", ...probe });
  const address = workload.address && joinHostPort(workload.address.host, workload.address.port);
  const services = [{ name: service, address, ...fieldsOf(labels, "", SERVICE_FIELDS) }];
  const hostnames = (labels.get("hostnames") ?? "").split(/[\s,]+/).filter((one) => one !== "");
  const machine = {
    app,
    region,
    state,
    version: labels.get("version"),
    ...(address === null ? {} : { services, checks }),
  };
  const results = [
    { kind: "machines" as const, id: workload.machineId, body: machine },
    ...hostnames.map((id) => ({
      kind: "hostnames" as const,
      id,
      body: { app, service, tls: labels.get("tls") },
    })),
  ].map((object) => declare(object, APP_SETTINGS));
  const errors = results.flatMap((result) => (result.ok ? [] : result.error));
  if (errors.length > 0) return failure([...new Set(errors.map(inLabelTerms))]);
  const valid = results.flatMap((result) => (result.ok ? [result.value] : []));
  return success({
    declarations: valid.map(({ declaration }) => declaration),
    warnings: valid.flatMap(({ warnings }) => warnings.map(inLabelTerms)),
  });
}

function fieldsOf(labels: Labels, prefix: string, names: readonly string[]): object {
  return Object.fromEntries(
    names.flatMap((name) => {
      const value = labels.get(prefix + name);
      return value === undefined ? [] : [[name, /^\d+$/.test(value) ? Number(value) : value]];
    }),
  );
}

/** Returns an ID that is unique in the cluster. A name that an ID cannot hold gets a hash. */
export function machineIdOf(
  node: string,
  source: Workload["source"] | "site",
  name: string,
): string {
  const id = `${node}:${source}:${name}`;
  const safe = id.replaceAll(/[^\w.:-]/g, "-");
  if (safe === id && id.length <= ID_LENGTH_MAX) return id;
  return `${safe.slice(0, ID_LENGTH_MAX - 13)}-${hash("sha256", name).slice(0, 12)}`;
}

/** Replaces the document path at the start of a message with the label that it came from. */
function inLabelTerms(line: string): string {
  if (line.startsWith("services.0.address:")) return line.replace("services.0.", "");
  const label = line
    .replace(/^(?:services\.0\.name|checks\.\d\.service):/, "service:")
    .replace(/^services\.0\./, "")
    .replace(/^checks\.1\./, "check.")
    .replace(/^id:/, "hostnames:");
  return PREFIX + label;
}

const PREFIX = "patina.";
const ID_LENGTH_MAX = 128;
const SERVICE_FIELDS = ["protocol", "connect_as", "soft_limit", "hard_limit"];
const CHECK_FIELDS = [
  "type",
  "path",
  "interval",
  "timeout",
  "grace_period",
  "success_threshold",
  "failure_threshold",
];
const NAMES = [
  "app",
  "hostnames",
  "tls",
  "service",
  "version",
  ...SERVICE_FIELDS,
  ...CHECK_FIELDS.map((name) => `check.${name}`),
];
