/** The steps that an operator or a fault can perform during a run. */
import type { ProcessFaultKind, Rule } from "./history.ts";
import type { AppName, HostName } from "./layout.ts";

/** A `slow` version fails every request during its first seconds, and a `broken` one forever. */
export type Version = "good" | "slow" | "broken";

/** A step that changes one host's copy of a site, or an app's machine on that host. */
export type AppStep = { readonly app: AppName; readonly host: HostName } & (
  | { readonly kind: "edit" | "reorder" | "delete" | "drain" | "slow-down" | "move-alias" }
  | { readonly kind: "protect"; readonly rule: Rule; readonly hasNewBackend: boolean }
  | { readonly kind: "change-rule" | "unprotect"; readonly rule: Rule | null }
  /** Adds a rule at the moment at which the host `other` edits its copy. */
  | { readonly kind: "race"; readonly rule: Rule; readonly other: HostName }
  /** Adds a different rule on each of two hosts while they cannot reach each other, which closes the app. */
  | {
      readonly kind: "conflict";
      readonly rule: Rule;
      readonly other: HostName;
      readonly otherRule: Rule;
    }
  /** Ends a conflict by giving this host's copy the rule of the other. */
  | { readonly kind: "resolve"; readonly rule: Rule }
  | { readonly kind: "crash-backend"; readonly durationMs: number }
  | { readonly kind: "move"; readonly to: HostName }
  | { readonly kind: "deploy"; readonly version: Version }
  /** Deploys while `restarted` is off. If that is the deploying host, it stops `afterMs` into the deploy. */
  | {
      readonly kind: "restart-deploy";
      readonly version: Version;
      readonly restarted: HostName;
      readonly afterMs: number;
    }
  /** Joins the host, with the copy of the site that the seed started with. */
  | { readonly kind: "add-host"; readonly rule: Rule | null }
);

export type HostStep = { readonly host: HostName } & (
  | { readonly kind: "reload" | "upgrade" | "new-release" }
  /** Moves the host's disk and backends to another address. */
  | { readonly kind: "relocate" }
  /** Starts the disk that a relocated host has left behind. */
  | { readonly kind: "old-disk"; readonly durationMs: number }
  | {
      readonly kind: "stop" | "kill" | "wipe" | "interrupt" | "throttle" | ProcessFaultKind;
      readonly durationMs: number;
    }
);

/** A step starts `delayMs` after its round. */
export type Step = (AppStep | HostStep) & { readonly delayMs: number };
export type Round = readonly Step[];

export function describeStep({ kind, ...fields }: Step): string {
  const describe = (value: string | number | boolean | Rule | null) =>
    typeof value === "object" && value !== null ? `${value.kind}/${value.visitor}` : value;
  const texts = Object.entries(fields).map(([name, value]) => `${name}=${describe(value)}`);
  return [kind, ...texts].join(" ");
}
