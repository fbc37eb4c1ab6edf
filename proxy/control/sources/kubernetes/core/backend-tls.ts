/**
 * Applies BackendTLSPolicies, which make the edges verify a Service's pods. A port that has a policy never
 * receives plain text, so an invalid policy makes its requests fail.
 */
import { failure, type Result, success } from "#base/result.ts";
import { compareAge, compareText, type Fault, type Model } from "./model.ts";
import { type BackendTlsPolicy, keyOf, type Port, type Service } from "./resources.ts";

type Target = BackendTlsPolicy["spec"]["targetRefs"][number];

/** The causes of a policy's negative conditions. */
interface PolicyFaults {
  readonly rejection: Fault;
  readonly referenceFault: Fault | null;
}

/** Returns the setting `upstream_tls` for a port, or undefined if it has no policy. */
export function findBackendTls(
  model: Model,
  { metadata }: Service,
  port: Port,
): Result<unknown, string> {
  const { namespace = "", name } = metadata;
  const policy =
    findOldest(model, namespace, { name, sectionName: port.name }) ??
    findOldest(model, namespace, { name });
  if (policy === undefined) return success(undefined);
  const read = readPolicy(model, policy);
  if (read.ok) return read;
  const { message } = read.error.rejection;
  return failure(`The BackendTLSPolicy ${keyOf(policy.metadata)} is invalid: ${message}`);
}

/** Returns the facts for a policy's status. `gateways` are the keys of those that route to its targets. */
export function reportOnPolicy(model: Model, policy: BackendTlsPolicy) {
  const { namespace = "" } = policy.metadata;
  const targets = policy.spec.targetRefs.filter(isService);
  const gateways = targets.flatMap(({ name }) =>
    model.reports.group(`service ${namespace}/${name}`).flatMap(({ gateways = [] }) => gateways),
  );
  const read = readPolicy(model, policy);
  const [targetFault = null] = targets.flatMap((one) => checkTarget(model, policy, one) ?? []);
  return {
    gateways: [...new Set(gateways)].sort(compareText),
    ...(read.ok ? { rejection: targetFault, referenceFault: null } : read.error),
  };
}

function checkTarget(model: Model, { metadata }: BackendTlsPolicy, target: Target): Fault | null {
  const { namespace = "" } = metadata;
  const { name, sectionName } = target;
  const winner = findOldest(model, namespace, target)?.metadata.name;
  if (winner !== metadata.name)
    return { reason: "Conflicted", message: `The older policy ${winner} also targets ${name}` };
  const ports = model.inputs.Service.get(keyOf({ namespace, name }))?.spec.ports ?? [];
  if (sectionName === undefined || ports.some((port) => port.name === sectionName)) return null;
  return { reason: "TargetNotFound", message: `The Service ${name} has no port ${sectionName}` };
}

function findOldest(
  { inputs }: Model,
  namespace: string,
  wanted: { readonly name: string; readonly sectionName?: string | undefined },
): BackendTlsPolicy | undefined {
  const isWanted = (target: Target): boolean =>
    isService(target) && target.name === wanted.name && target.sectionName === wanted.sectionName;
  const ageOf = ({
    metadata: { name: id, creationTimestamp: createdAt = "" },
  }: BackendTlsPolicy) => ({
    id,
    createdAt,
  });
  return inputs.BackendTLSPolicy.group(namespace)
    .filter(({ spec }) => spec.targetRefs.some(isWanted))
    .sort((one, other) => compareAge(ageOf(one), ageOf(other)))[0];
}

function readPolicy(model: Model, policy: BackendTlsPolicy): Result<unknown, PolicyFaults> {
  const { hostname, caCertificateRefs = [], ...validation } = policy.spec.validation;
  const reject = (message: string) =>
    failure({ rejection: { reason: "Invalid", message }, referenceFault: null });
  if (caCertificateRefs.length === 0 && validation.wellKnownCACertificates !== "System")
    return reject("It needs caCertificateRefs, or the wellKnownCACertificates System");
  if (validation.subjectAltNames?.every((name) => name.hostname !== hostname) === true)
    return reject("Patina verifies only the hostname, so subjectAltNames must include it");
  const ca = caCertificateRefs.length === 0 ? success(undefined) : readCas(model, policy);
  if (!ca.ok) {
    const rejection = { ...ca.error, reason: "NoValidCACertificate" };
    return failure({ rejection, referenceFault: ca.error });
  }
  const read = model.settings.readSettings({
    upstream_tls: { server_name: hostname, ca: ca.value },
  });
  return read.ok ? success(read.value["upstream_tls"]) : reject(read.error);
}

function readCas(model: Model, { metadata, spec }: BackendTlsPolicy): Result<string, Fault> {
  const texts: string[] = [];
  for (const { group = "", kind, name } of spec.validation.caCertificateRefs ?? []) {
    if (group !== "" || kind !== "ConfigMap")
      return failure({ reason: "InvalidKind", message: "CA certificates must be in a ConfigMap" });
    const key = keyOf({ namespace: metadata.namespace, name });
    const ca = model.inputs.ConfigMap.get(key)?.data?.["ca.crt"] ?? "";
    if (!model.settings.readSettings({ upstream_tls: { ca } }).ok)
      return failure({
        reason: "InvalidCACertificateRef",
        message: `There is no ConfigMap ${key} with up to 64 KiB of PEM certificates in ca.crt`,
      });
    texts.push(ca);
  }
  return success(texts.join("\n"));
}

function isService({ group = "", kind }: Target): boolean {
  return group === "" && kind === "Service";
}
