/** `patina tokens`: creates, lists and revokes API tokens. */
import { PatinaError } from "#base/errors.ts";
import { ambiguousUnitWarning } from "#base/text/duration.ts";
import { usageError } from "../../errors.ts";
import { fitColumns, minuteText } from "../../terminal/fitted-table.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions, objectPath, writeEach } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { printFirst } from "../../terminal/long-output.ts";

/** A token as returned by the API. */
interface Token {
  readonly name: string;
  readonly scope: string;
  readonly app?: string;
  readonly hostnames?: readonly string[];
  readonly custom_domains?: boolean;
  readonly networks?: readonly string[];
  readonly loopback_ports?: readonly string[];
  readonly hosts?: readonly string[];
  readonly cluster?: boolean;
  readonly created_by?: string;
  readonly expires_at: number | null;
  readonly last_used_at?: number | null;
}

/** The result of a change. It names the members that have not confirmed one to a cluster token. */
interface Outcome {
  readonly unconfirmed?: readonly string[];
  readonly offline?: readonly string[];
  readonly warnings?: readonly string[];
  readonly created_tokens?: readonly Pick<Token, "name" | "scope">[];
}

interface CreateOptions extends ObjectOptions {
  readonly cluster?: boolean;
  readonly host?: readonly string[];
  readonly admin?: boolean;
  readonly readOnly?: boolean;
  readonly metrics?: boolean;
  readonly app?: string;
  readonly hostname?: readonly string[];
  readonly customDomains?: boolean;
  readonly network?: readonly string[];
  readonly loopbackPort?: readonly string[];
  readonly machinePrefix?: string;
  readonly machinesMax?: string;
  readonly hostnamesMax?: string;
  readonly writesPerMinute?: string;
  readonly settingsBytesMax?: string;
  readonly expires?: string;
}

export async function create(name: string, options: CreateOptions): Promise<void> {
  const { admin, readOnly, app, hostname: hostnames, network: networks, machinePrefix } = options;
  if ([admin, readOnly, options.metrics, app].filter((flag) => flag !== undefined).length !== 1) {
    throw usageError("choose exactly one of --metrics, --read-only, --app APP and --admin");
  }
  if (app === undefined && (hostnames ?? networks ?? machinePrefix) !== undefined) {
    throw usageError("--hostname, --network and --machine-prefix need --app");
  }
  if (app === undefined && options.customDomains !== undefined)
    throw usageError("--custom-domains needs --app");
  if (networks === undefined && options.loopbackPort !== undefined)
    throw usageError(
      "--loopback-port needs --app, and --network with 127.0.0.1 or an address of the host",
    );
  if (networks === undefined && options.host !== undefined)
    throw usageError("--host needs --app and --network");
  const quotas = {
    machines_max: quotaOf("--machines-max", options.machinesMax, app),
    hostnames_max: quotaOf("--hostnames-max", options.hostnamesMax, app),
    writes_per_minute: quotaOf("--writes-per-minute", options.writesPerMinute, app),
    settings_bytes_max: quotaOf("--settings-bytes-max", options.settingsBytesMax, app),
  };
  remark(ambiguousUnitWarning(options.expires ?? "") ?? []);
  const scope = app !== undefined ? "app" : admin ? "admin" : readOnly ? "read" : "metrics";
  const grant = {
    app,
    hostnames,
    custom_domains: options.customDomains,
    networks,
    hosts: options.host,
    loopback_ports: options.loopbackPort,
    machine_prefix: machinePrefix,
  };
  const created = await callJson<Token & Outcome & { token: string }>(apiTarget(options), {
    method: "POST",
    path: "/v1/tokens",
    body: {
      name,
      scope,
      cluster: options.cluster,
      ...grant,
      ...quotas,
      expires_in: options.expires,
    },
  });
  remark((created.warnings ?? []).map((line) => `warning: ${line}`));
  if (created.unconfirmed?.length)
    remark(`warning: these members do not accept the token yet: ${created.unconfirmed.join(", ")}`);
  if (options.json === true) return printJson(created);
  print(created.token);
  remark("Store the token now, because it cannot be shown again.");
  if (scope === "app" && networks === undefined) {
    remark(
      "The token has no --network, so it cannot publish machines with services (addresses" +
        " that receive traffic).",
    );
  }
}

export async function list(options: ObjectOptions): Promise<void> {
  const call = { method: "GET", path: "/v1/tokens" } as const;
  const result = await callJson<{ tokens: Token[]; unreachable?: string[] }>(
    apiTarget(options),
    call,
  );
  const { tokens, unreachable = [] } = result;
  if (options.json === true) return printJson(result);
  if (tokens.length === 0) return remark('this host has no tokens; see "patina tokens create"');
  const head = ["token", "scope", "grants", "expires (UTC)", "last used (UTC)"];
  const hasCreators = tokens.some((token) => token.created_by !== undefined);
  if (hasCreators) head.push("created by");
  const rows = tokens.map((token) => [
    token.name,
    [token.cluster === true && "cluster", token.scope, token.app].filter(Boolean).join(" "),
    grantsText(token),
    expiryText(token.expires_at),
    typeof token.last_used_at === "number" ? minuteText(token.last_used_at) : "-",
    ...(hasCreators ? [token.created_by ?? "-"] : []),
  ]);
  printFirst(rows, (shown) => print(fitColumns([head, ...shown])));
  if (unreachable.length > 0)
    remark(`warning: the last use omits ${unreachable.join(", ")}, which did not respond`);
}

/** Revokes all of the tokens before it fails for a live member that has not confirmed one. */
export async function revoke(
  names: readonly string[],
  options: ObjectOptions & { readonly cluster?: boolean },
): Promise<void> {
  const failures: string[] = [];
  await writeEach(names, options, async (api, name) => {
    const path = objectPath("tokens", name) + (options.cluster === true ? "?cluster=true" : "");
    const response = await callJson<Outcome>(api, { method: "DELETE", path });
    const { unconfirmed = [], offline = [], warnings = [] } = response;
    remark(warnings.map((line) => `warning: ${line}`));
    remark(describeCreated(name, response));
    if (offline.length > 0)
      remark(
        `warning: ${name} is revoked on these offline members only when they return: ${offline.join(", ")}`,
      );
    if (unconfirmed.length > 0)
      failures.push(
        `these members have not confirmed the revocation of ${name}: ${unconfirmed.join(", ")}`,
      );
    return { response, text: "revoked" };
  });
  if (failures.length === 0) return;
  const fix = "repeat the command to wait again; a member of version 0.8 accepts no cluster token";
  throw new PatinaError("TOKEN_UNCONFIRMED", [...failures, fix].join("\n"));
}

export async function confirm(options: ObjectOptions): Promise<void> {
  const call = { method: "POST", path: "/v1/tokens/-/confirm" } as const;
  const result = await callJson<{ confirmed: number }>(apiTarget(options), call);
  if (options.json === true) return printJson(result);
  if (result.confirmed === 0) return print("No cluster token is waiting for a confirmation.");
  print(`The members now accept the cluster tokens in patina tokens list (${result.confirmed}).`);
}

/** Names every admin token, and some of the others. */
function describeCreated(name: string, { created_tokens: created = [] }: Outcome): string[] {
  if (created.length === 0) return [];
  const shown = created.filter(({ scope }, at) => scope === "admin" || at < CREATED_MAX);
  const more = created.length - shown.length;
  return [
    `warning: these tokens were created through ${name} and are still valid; if it has leaked, revoke those that you do not know:`,
    ...shown.map((one) => `  ${one.name} (${one.scope})`),
    ...(more > 0 ? [`  and ${more} more, which --json lists`] : []),
  ];
}

/** Converts a quota flag to its API field. Undefined selects the default, and null means no limit. */
function quotaOf(flag: string, typed?: string, app?: string): number | null | undefined {
  if (typed === undefined) return undefined;
  if (app === undefined) throw usageError(`${flag} needs --app`);
  if (/^\d{1,10}$/.test(typed)) return Number(typed);
  if (typed === "none") return null;
  throw usageError(`${flag}: found "${typed}"; allowed: a whole number, or "none"`);
}

function grantsText(token: Token): string {
  const { custom_domains, hostnames = [], networks = [], loopback_ports: ports = [] } = token;
  return (
    [
      ...(custom_domains === true ? ["custom-domains"] : []),
      ...hostnames,
      ...networks,
      ...(ports.length === 0 ? [] : [`ports=${ports.join(",")}`]),
      ...(token.hosts?.length ? [`hosts=${token.hosts.join(",")}`] : []),
    ].join(" ") || "-"
  );
}

function expiryText(expiresAt: number | null): string {
  if (expiresAt === null) return "never";
  return expiresAt <= Date.now() ? "expired" : minuteText(expiresAt);
}

const CREATED_MAX = 20;
