/** Warns about the risks of an approval, and repeats the serious warnings so that a long list cannot hide them. */
import { isWithin } from "#base/net/public-names.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppPlan } from "./app-plan.ts";

export interface WarningContext {
  readonly host: string;
  /** The host's own grant. */
  readonly grant: { readonly apps: readonly string[]; readonly networks: readonly string[] };
  /** The value of `api.reserved_domains`. */
  readonly reservedDomains: readonly string[];
  readonly shouldOverride: boolean;
}

/** The kinds of serious warning. The worst is last, and thus next to the prompt. */
const SERIOUS = [
  "reach",
  "pattern",
  "reserved",
  "access",
  "taken",
  "override",
  "exposed",
  "weakened",
] as const;

type Warning = readonly [kind: (typeof SERIOUS)[number] | "other", text: string];

export function describeWarnings(plans: readonly AppPlan[], context: WarningContext): string[] {
  const all = plans.flatMap((plan) => [
    ...appWarnings(plan, context),
    ...settingWarnings(plan, context),
    ...hostnameWarnings(plan, context),
  ]);
  const { host, grant } = context;
  const revoked = new Set(plans.flatMap(({ app, deleted }) => (deleted.grant ? app : [])));
  const isEmptied = revoked.size === grant.apps.length && !plans.some((one) => one.needsGrant);
  if (isEmptied && grant.networks.length > 0)
    all.push([
      "other",
      `${host} loses its last app, and with it the networks ${grant.networks.join(", ")}`,
    ]);
  const lines = all.map(([, text]) => `warning: ${text}`);
  if (all.length <= VISIBLE_MAX) return lines;
  const repeated = SERIOUS.flatMap((serious) => {
    const texts = all.flatMap(([kind, text]) => (kind === serious ? `warning: ${text}` : []));
    const rest = texts.length - REPEATED_MAX;
    return rest > 0
      ? [...texts.slice(0, REPEATED_MAX), `  and ${rest} more of this kind above`]
      : texts;
  });
  return repeated.length === 0 ? lines : [...lines, "", "The serious warnings again:", ...repeated];
}

/** Returns the apps to which a setting makes edges send checks or requests. */
export function appsNamedIn(path: string, value: unknown): string[] {
  const objects = [value].flat().filter(isObject);
  const isRouting = path === "routes" || path === "split";
  const routed = isRouting ? objects.flatMap(({ to }) => to).filter(isObject) : [];
  const targets = path === "forward_auth" ? objects : routed;
  return targets.flatMap(({ app }) => (typeof app === "string" ? app : []));
}

function* appWarnings(plan: AppPlan, { host, grant }: WarningContext): Generator<Warning> {
  const { app, exists, owner, changes, hostnames, needsGrant } = plan;
  if (exists && needsGrant)
    yield ["access", `${app} is an existing app, and ${host} will receive its requests`];
  if (exists && changes.length + hostnames.length > 0)
    yield [
      "other",
      `this changes the existing app ${app}${owner ? `, which ${owner} has published` : ""}`,
    ];
  const networks = grant.networks.join(", ");
  if (needsGrant && networks !== "")
    yield [
      "reach",
      `edges will connect to any address that ${host} chooses for ${app} in ${networks}`,
    ];
}

function* settingWarnings(plan: AppPlan, { shouldOverride }: WarningContext): Generator<Warning> {
  const { app, changes, weakened, conflicts, body } = plan;
  for (const { name, weakened: rules } of shouldOverride ? conflicts : []) {
    const effect =
      rules.length > 0 ? `weakens the operator's protection with` : "replaces the operator's";
    yield ["override", `this ${effect} ${name} in ${app}`];
  }
  for (const name of weakened) {
    const isLost = !(name in body.settings);
    yield [
      "weakened",
      isLost
        ? `${app} loses the access rule ${name}`
        : `${app} may admit requests that it blocks now (${name})`,
    ];
  }
  for (const { name, after } of changes) {
    if (after === undefined) continue;
    for (const other of new Set(appsNamedIn(name, after)).difference(new Set([app])))
      yield ["reach", `edges will send requests of ${app} to the app ${other} (${name})`];
    if (name === "dns_group")
      yield ["reach", `${app} can resolve the apps in the DNS group ${JSON.stringify(after)}`];
    if (name.startsWith("upstream_"))
      yield ["other", `${name} changes which servers the edges accept or address for ${app}`];
  }
}

function* hostnameWarnings(plan: AppPlan, { reservedDomains }: WarningContext): Generator<Warning> {
  const { app, hostnames, moves } = plan;
  for (const { id, from, weakened } of moves.filter(({ isBlocked }) => !isBlocked)) {
    const through = from.id === id ? "" : ` through ${from.id}`;
    yield ["taken", `${app} takes ${id} from the app ${from.app}, which serves it${through}`];
    if (weakened.length > 0)
      yield [
        "exposed",
        `${id} may admit requests that the app ${from.app} blocks (${weakened.join(", ")})`,
      ];
  }
  for (const { id, body } of hostnames) {
    const domain = reservedDomains.find((one) => isWithin(id, one));
    if (domain !== undefined)
      yield ["reserved", `${app} gets ${id}, although api.reserved_domains lists ${domain}`];
    if (id.startsWith("*")) yield ["pattern", `${app} will receive every unclaimed name in ${id}`];
    if (isPortClaim(id)) yield ["pattern", `edges will accept TCP connections on ${id} for ${app}`];
    if (body.tls === "auto") yield ["other", `edges will connect to their ACME CA for ${id}`];
    if (body.tls === "internal")
      yield ["other", `the cluster's CA will sign a certificate for ${id}`];
  }
}

/** This many warnings fit above the prompt in a small terminal, so none is repeated. */
const VISIBLE_MAX = 10;
/** Maximum number of repeated warnings of one kind, so that a host cannot displace one kind with another. */
const REPEATED_MAX = 3;
