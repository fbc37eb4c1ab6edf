/** `patina certs`: adds, lists, renews and removes the stored certificates of hostnames. */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { decodeUserText } from "#base/text/user-text.ts";
import { usageError } from "../../errors.ts";
import { addressesOf, assemble } from "#proxy/certificates/certificate-input.ts";
import type { ResealResult } from "#proxy/certificates/certificate-store.ts";
import { edgeKeyError } from "#proxy/certificates/errors.ts";
import type { HostnameView, InternalRootView } from "#proxy/certificates/certificate-types.ts";
import { INTERNAL_CA_NAME } from "#proxy/certificates/records.ts";
import { confirm } from "../../terminal/confirm.ts";
import { minuteText } from "../../terminal/fitted-table.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import {
  callJson,
  listObjects,
  objectPath,
  writeEach,
  type ObjectOptions,
} from "../client/objects-client.ts";
import { apiTarget, globalApiTarget, hasGlobalReplica } from "../client/targets.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";

interface AddOptions extends ObjectOptions {
  readonly hostname?: readonly string[];
  readonly passwordFile?: string;
}

export async function add(paths: readonly string[], options: AddOptions): Promise<void> {
  const { passwordFile } = options;
  const { chain, key, names, notAfterMs, warnings } = assemble({
    files: paths.map((name) => ({ name, base64: readFileSync(name, "base64") })),
    password:
      passwordFile &&
      decodeUserText(readFileSync(passwordFile), passwordFile).replace(/\r?\n$/, ""),
  });
  const hostnames = options.hostname ?? names;
  if (hostnames.length === 0) throw usageError("the certificate names no hostname");
  for (const warning of warnings) remark(`warning: ${warning}`);
  const omitted = addressesOf(new X509Certificate(chain)).filter((one) => !names.includes(one));
  if (options.hostname === undefined && omitted.length > 0)
    remark(
      `note: to serve it to clients without SNI too, add it again with --hostname ${omitted.join(" ")}`,
    );
  await writeEach(hostnames, options, async (api, hostname) => {
    const body = { certificate: chain, key };
    const call = { method: "PUT", path: objectPath(KIND, hostname), body } as const;
    const response = await callJson<{ changed: boolean }>(api, call);
    const text = response.changed ? `added, valid until ${minuteText(notAfterMs)}` : "unchanged";
    return { response, text };
  });
}

export async function list(options: ObjectOptions & { readonly state?: string }): Promise<void> {
  const { state } = options;
  const certificates = await listObjects<HostnameView>(
    apiTarget(options),
    KIND,
    { state },
    rowsMax(options),
  );
  if (options.json === true) return printJson({ certificates });
  if (certificates.length === 0 && state !== undefined) return remark(`no hostname is ${state}`);
  if (certificates.length === 0) return remark('there are no certificates; see "patina certs add"');
  const rows = certificates.map(({ hostname, certificates: [served], status }) => [
    hostname,
    served === undefined ? "-" : sourceOf(served),
    served?.validity ?? "-",
    served === undefined ? "-" : minuteText(served.not_after),
    statusText(status),
  ]);
  printFirst(rows, (shown) =>
    print(alignColumns([["HOSTNAME", "SOURCE", "VALIDITY", "EXPIRES", "ACME"], ...shown])),
  );
}

export async function show(hostname: string, options: ObjectOptions): Promise<void> {
  const call = { method: "GET", path: objectPath(KIND, hostname) } as const;
  const view = await callJson<HostnameView>(apiTarget(options), call);
  if (options.json === true) return printJson(view);
  const requestedAt = view.renewal_requested_at;
  const certificates = view.certificates.flatMap((one) => [
    [],
    ["source", sourceOf(one)],
    ["validity", `${one.validity}, ${minuteText(one.not_before)} to ${minuteText(one.not_after)}`],
    ["names", one.names.join(" ")],
    ["issuer", one.issuer],
    ["serial", one.serial],
    ["edge key", one.edge_key],
  ]);
  print(
    alignColumns([
      ["hostname", view.hostname],
      ["ACME", statusText(view.status)],
      ...(requestedAt === null ? [] : [["renewal", `requested at ${minuteText(requestedAt)}`]]),
      ...recordRows(view),
      ...certificates,
    ]),
  );
}

export function renew(hostnames: readonly string[], options: ObjectOptions): Promise<void> {
  return writeEach(hostnames, options, async (api, hostname) => {
    const path = `${objectPath(KIND, hostname)}/renew`;
    return { response: await callJson(api, { method: "POST", path }), text: "renewal requested" };
  });
}

export function rm(
  hostnames: readonly string[],
  options: ObjectOptions & { readonly acme?: boolean },
): Promise<void> {
  return writeEach(hostnames, options, async (api, hostname) => {
    const path = `${objectPath(KIND, hostname)}${options.acme === true ? "?source=acme" : ""}`;
    return { response: await callJson(api, { method: "DELETE", path }), text: "removed" };
  });
}

/** Prints only the certificate on standard output, so that it can be redirected to a file. */
export async function root(options: ObjectOptions): Promise<void> {
  const isGlobal = options.apiAddr === undefined && hasGlobalReplica(options);
  const api = isGlobal ? globalApiTarget(options) : apiTarget(options);
  const view = await callJson<InternalRootView>(api, { method: "GET", path: `/v1/${KIND}/-/root` });
  if (options.json === true) return printJson(view);
  print(view.certificate.trimEnd().split("\n"));
  remark([
    `SHA-256 fingerprint: ${new X509Certificate(view.certificate).fingerprint256}`,
    `It can certify only names in: ${view.zones.join(" ")}`,
    "To trust it, save it with patina certs root > patina-root.crt, and run on each client:",
    "  Debian    sudo cp patina-root.crt /usr/local/share/ca-certificates/ && sudo update-ca-certificates",
    "  Fedora    sudo trust anchor patina-root.crt",
    "  macOS     sudo security add-trusted-cert -d -k /Library/Keychains/System.keychain patina-root.crt",
    "  Windows   certutil -addstore Root patina-root.crt",
    "  Node      export NODE_EXTRA_CA_CERTS=$PWD/patina-root.crt",
    "  iOS       install the file as a profile, then enable full trust for it in",
    "            Settings > General > About > Certificate Trust Settings",
    "  Browsers on Linux, and Android: import the file as a certificate authority in the settings",
    "Java does not enforce a root's name constraints, so it would trust this CA for every name.",
    "On Debian and Fedora, Java also uses the system's certificates.",
  ]);
}

/** Reseals both clusters of an edge. Edges copy the global cluster's result to the other regions. */
export async function reseal(
  options: ObjectOptions & { readonly discardUnreadable?: boolean; readonly yes?: boolean },
): Promise<void> {
  const discards = options.discardUnreadable === true;
  if (discards)
    await confirm("this removes every certificate that this edge cannot decrypt", options);
  const hasBoth = options.apiAddr === undefined && hasGlobalReplica(options);
  const unreadable = new Set<string>();
  let resealed = 0;
  for (const api of [...(hasBoth ? [globalApiTarget(options)] : []), apiTarget(options)]) {
    for (let after: string | null = ""; after !== null;) {
      const path: string = `/v1/${KIND}/-/reseal?after=${encodeURIComponent(after)}&discard=${discards}`;
      const page: ResealResult = await callJson(api, { method: "POST", path });
      resealed += page.resealed;
      for (const name of page.unreadable) unreadable.add(name);
      after = page.next;
    }
  }
  if (options.json === true) printJson({ resealed, unreadable: [...unreadable] });
  else
    print(`${resealed} keys resealed, ${unreadable.size} ${discards ? "removed" : "unreadable"}`);
  if (unreadable.size === 0 || discards) return;
  const examples = [...unreadable].slice(0, EXAMPLES_MAX).join(", ");
  throw edgeKeyError(`this edge cannot decrypt the keys of ${examples}; restore the old edge key`);
}

/** Lists the DNS records that a hostname still needs. */
function recordRows({ dns, status }: HostnameView): string[][] {
  if (!status || (status.state === "active" && dns.problems.length === 0)) return [];
  const isSame = JSON.stringify(dns.subdomain) === JSON.stringify(dns.apex);
  const sets = isSame ? { DNS: dns.apex } : { DNS: dns.subdomain, "or at an apex": dns.apex };
  return Object.entries(sets).flatMap(([label, records]) =>
    records.map(({ name, type, value }, at) => [at === 0 ? label : "", `${name} ${type} ${value}`]),
  );
}

/** The API reports the internal CA's certificates as `acme`, because they share its record. */
function sourceOf({ source, issuer }: HostnameView["certificates"][number]): string {
  return source === "acme" && issuer.includes(INTERNAL_CA_NAME) ? "internal" : source;
}

function statusText(status: HostnameView["status"]): string {
  if (status === null) return "-";
  return status.reason === "" ? status.state : `${status.state}: ${status.reason}`;
}

const KIND = "certificates";
const EXAMPLES_MAX = 5;
