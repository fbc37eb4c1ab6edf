/**
 * Finds values in a document that are valid but probably unintended. The API returns them to the
 * publisher as warnings.
 *
 * Unknown states and protocols are stored anyway, because worker hosts may be upgraded to use new
 * values before edges are.
 */
import { didYouMean } from "#base/text/did-you-mean.ts";
import {
  headerName,
  hostname,
  plainName,
  sentText,
  type Syntax,
  type SyntaxTree,
  syntaxWarnings,
} from "#model/settings/foreign-syntax.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import type {
  DocumentByKind,
  MachineDocument,
  NodeDocument,
  ObjectKind,
} from "#replica/store/write/objects.ts";

/** Returns the warnings for a document. Each starts with the path of the field. */
export function documentWarnings<Kind extends ObjectKind>(
  kind: Kind,
  document: DocumentByKind[Kind],
): string[] {
  if (kind === "machines") return machineWarnings(document as MachineDocument);
  if (kind === "hostnames")
    return syntaxWarnings(hostname, document.id).map(({ warning }) => `id: ${warning}`);
  return kind === "nodes" ? nodeWarnings(document as NodeDocument) : [];
}

/** Returns whether the proxy routes HTTP requests to a service with this protocol. */
export function isHttpService({ protocol }: { readonly protocol: string }): boolean {
  return HTTP_PROTOCOLS.has(protocol);
}

function machineWarnings({ region, state, services, checks }: MachineDocument): string[] {
  const probes = checks.map(({ definition }) => definition);
  const warnings = syntaxWarnings(MACHINE_SYNTAX, { region, checks: probes }).map(
    ({ keys, warning }) => `${keys.join(".")}: ${warning}`,
  );
  if (!STATES.has(state)) {
    warnings.push(
      `state: ${quote(state)} is not known: only machines in state "started" receive traffic${didYouMean(state, STATES)}`,
    );
  }
  for (const [at, service] of services.entries()) {
    const place = `services.${at}`;
    const { protocol, softLimit, hardLimit } = service;
    if (!isHttpService(service) && !OTHER_PROTOCOLS.has(protocol)) {
      const text = `${quote(protocol)} is not known: the service receives no requests`;
      const known = [...HTTP_PROTOCOLS.keys()].map(quote).join(", ");
      warnings.push(
        `${place}.protocol: ${text}; the protocols that receive requests are ${known}${didYouMean(protocol, HTTP_PROTOCOLS.keys())}`,
      );
    }
    if (hardLimit > 0 && softLimit > hardLimit) {
      const text = `${softLimit} is above hard_limit, ${hardLimit}: it has no effect`;
      warnings.push(`${place}.soft_limit: ${text}`);
    }
  }
  const names = services.map(({ name }) => name);
  for (const [at, { service }] of checks.entries()) {
    if (service === "" || names.includes(service)) continue;
    const there = names.length === 0 ? "it has none" : `it has ${names.join(", ")}`;
    const text = `the machine has no service ${quote(service)}, so the check has no effect; ${there}`;
    warnings.push(`checks.${at}.service: ${text}`);
  }
  return warnings;
}

function nodeWarnings({ latitude, longitude }: NodeDocument): string[] {
  if ((latitude === null) === (longitude === null)) return [];
  const [there, missing] =
    latitude === null ? (["longitude", "latitude"] as const) : (["latitude", "longitude"] as const);
  return [`${there}: without ${missing} it has no effect`];
}

function checkPath(text: string, key: string): ReturnType<Syntax> {
  if (!/^[^?]*\*|,\//.test(text)) return sentText(text, key);
  return { effect: `${quote(text)} is requested as it is written`, fix: "write one exact path" };
}

function quote(text: string): string {
  return JSON.stringify(text);
}

const MACHINE_SYNTAX: SyntaxTree = {
  region: plainName,
  checks: { path: checkPath, headers: [headerName, sentText] },
};
/** Machine states used by known platforms. Only `started` receives traffic. */
const STATES: ReadonlySet<string> = new Set([
  "started",
  "created",
  "starting",
  "stopping",
  "stopped",
  "detached",
  "suspending",
  "suspended",
  "restarting",
  "replacing",
  "replaced",
  "migrating",
  "migrated",
  "updating",
  "draining",
  "failed",
  "destroying",
  "destroyed",
]);
/** Valid protocols that receive no HTTP requests. UDP services are published only for other consumers. */
const OTHER_PROTOCOLS: ReadonlySet<string> = new Set(["tcp", "udp", "tls"]);
