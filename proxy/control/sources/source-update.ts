/** The messages in which a source, such as a directory or Docker, reports what it declares. */
import type { DocumentByKind } from "#replica/store/write/objects.ts";

export type SourceName = "files" | "docker" | "consul";

/** The kinds of object that a source can declare, in the order in which they are published. */
export const DECLARED_KINDS = ["apps", "machines", "hostnames"] as const;
export type DeclaredKind = (typeof DECLARED_KINDS)[number];

/** A validated object that a source wants to be published. */
export interface Declaration {
  readonly kind: DeclaredKind;
  readonly document: DocumentByKind[DeclaredKind];
  /** Hash of the document. */
  readonly digest: string;
  /** For the app of a site, the result of `appDigestOf` before the defaults in `[sites]` were added. */
  readonly digestWithoutDefaults?: string;
  /**
   * Identifies the process behind a machine, such as one run of a container. When it changes, the
   * machine is recreated, so that it inherits neither a cordon nor the results of checks.
   */
  readonly instance?: string;
  /** True for a stopped container's hostname, which may stay published but is never written. */
  readonly isReserved?: boolean;
  /**
   * For the app of a rejected container, the access rules that its labels were meant to set. The app's other
   * containers are published only while it has these rules.
   */
  readonly requiredRules?: readonly string[];
  /** For a container's machine, the access rules that its Traefik labels or its options for authentication need, and its own labels lack. */
  readonly traefikRules?: {
    /** The name of a label, by the setting that the app needs instead. */
    readonly labelByRule: Readonly<Record<string, string>>;
    readonly isFromEarlierRelease: boolean;
  };
  /** The app of the entry in `sites` that defines this object. */
  readonly site?: string | undefined;
  /** For an app in a file, its mistakes that the rest of the cluster may resolve. */
  readonly conditionalErrors?: readonly ConditionalError[];
}

/** An access rule that cannot work unless the cluster has the part that `kind` names. See `conditional-errors.ts`. */
export type ConditionalError = { readonly app: string; readonly text: string } & (
  | { readonly kind: "auth" }
  | { readonly kind: "hostnames"; readonly names: readonly string[] }
  | {
      readonly kind: "routes";
      /** The app with a similar ID, for which the input has a hostname or machine but no access rule. */
      readonly intended: string;
      /** True if the input replaces the settings of that app. */
      readonly isRedefined: boolean;
    }
);

/** A declaration, and the unit from which it is published. */
export type Wanted = Declaration & { readonly unit: string };

/** A problem that keeps declarations from being read or written. */
export interface SourceError {
  readonly text: string;
  /** The affected apps, if the unit's other apps are unaffected. */
  readonly apps?: readonly string[] | undefined;
}

/** Returns the app that a document defines or belongs to. */
export function appIdOf(document: Declaration["document"]): string {
  return "appId" in document ? document.appId : document.id;
}

/** Returns the app to which an object belongs, and the app of the site that defines it. */
export function appsOf({ document, site }: Declaration): string[] {
  const app = appIdOf(document);
  return [app, site ?? app];
}

/** Returns the hostnames of sites, by the ID of their app. */
export function groupSiteHostnames(all: readonly Wanted[]): Map<string, Wanted[]> {
  return Map.groupBy(
    all.filter(({ kind, site }) => kind === "hostnames" && site !== undefined),
    ({ document }) => appIdOf(document),
  );
}

export function machinesOf(wanted: ReadonlyMap<string, Wanted>): Wanted[] {
  return [...wanted.values()].filter(({ kind }) => kind === "machines");
}

/** A machine that a source has published. */
export interface PublishedMachine {
  readonly unit: string;
  readonly id: string;
  /** See `Declaration.instance`. Version 0.1 did not record it. */
  readonly instance?: string | undefined;
}

/** One unit's definition of an app, whether or not it is published. */
export interface AppCopy {
  readonly unit: string;
  readonly document: Pick<DocumentByKind["apps"], "id" | "settings">;
  /** The hostnames of the app's site. */
  readonly hostnames: readonly string[];
  /** If the settings are invalid, the access rules that they name. */
  readonly rules?: readonly string[];
  /** True if the unit is invalid. */
  readonly isRejected?: boolean;
  /** True if this host has written this definition. */
  readonly isPublished?: boolean;
}

/** Returns the definitions of apps among some declarations. */
export function copiesIn(
  all: readonly Wanted[],
  describe: (app: Wanted) => Pick<AppCopy, "isRejected" | "isPublished">,
): AppCopy[] {
  const hostnamesByApp = groupSiteHostnames(all);
  return all
    .filter(({ kind }) => kind === "apps")
    .map((app) => ({
      unit: app.unit,
      document: app.document as DocumentByKind["apps"],
      hostnames: hostnamesByApp.get(app.document.id)?.map(({ document }) => document.id) ?? [],
      ...describe(app),
    }));
}

/** A unit that may define apps, but whose definitions cannot be published. */
export interface UnreadUnit {
  /** The IDs of the apps that the unit may define, or null if it may define any. */
  readonly apps: ReadonlySet<string> | null;
  /** The reason, such as "a.toml is invalid". Null if the unit is about to be read. */
  readonly reason: string | null;
  /** The definitions of apps that could be parsed. */
  readonly copies?: readonly AppCopy[];
  /** The objects of a file whose only errors are access rules that cannot work. See `applied-files.ts`. */
  readonly rejected?: {
    readonly unit: string;
    readonly declarations: readonly Declaration[];
    readonly problems: readonly string[];
  };
}

/**
 * The result of reading a source. A unit is one file, container or Consul service.
 *
 * A unit that exists but cannot be read is listed in `units` and missing from `changed`, so its
 * objects stay as they are.
 */
export interface SourceUpdate {
  /** All units that exist, or null if the source as a whole could not be read. */
  readonly units: readonly string[] | null;
  /** The apps that containers or services name, even without declaring anything. If absent, the previous ones still apply. */
  readonly apps?: readonly string[];
  /** The declarations of the units that have changed since the previous update. */
  readonly changed: ReadonlyMap<string, readonly Declaration[]>;
  /**
   * The current addresses of units whose declarations are unknown, with null for a unit that has none. A
   * unit's machine must not keep another address. If absent, the previous map still applies.
   */
  readonly addresses?: ReadonlyMap<string, UnitAddress | null>;
  /** The units that keep new apps unreachable. If absent, those of the previous update still apply. */
  readonly unread?: readonly UnreadUnit[];
  /** All current problems. Each is logged when it first appears. */
  readonly problems: readonly string[];
  /** Likely mistakes in the changed units, which do not prevent publishing. */
  readonly warnings: readonly string[];
  /** The warnings of all units, which are shown but not logged. If absent, the previous ones still apply. */
  readonly currentWarnings?: readonly string[];
  /** The app of each problem or warning that concerns only one. If absent, the previous map still applies. */
  readonly appByMessage?: ReadonlyMap<string, string>;
}

/** The address of a unit whose declarations are unknown, and the health of the process behind it. */
export interface UnitAddress {
  readonly address: string;
  /** The status of the check that the source itself reports. */
  readonly status: string;
}
