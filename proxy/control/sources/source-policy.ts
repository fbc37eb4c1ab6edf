/** Defines the rules in which sources differ. The reconciler implements the rules that they share. */
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { MachineProbes } from "../deploys/machine-health.ts";
import type { ObjectAudit } from "./object-audit.ts";
import type { PassScope } from "./passes/pass-scope.ts";
import type {
  Declaration,
  DeclaredKind,
  SourceError,
  SourceName,
  UnitAddress,
  UnreadUnit,
  Wanted,
} from "./source-update.ts";

export type DeclarationsByUnit = ReadonlyMap<string, readonly Declaration[]>;

/** The state of a source at the start of a pass of the reconciler. */
export interface SourceState {
  /** All units, including those that have not been read. Null before the first successful read. */
  readonly units: ReadonlySet<string> | null;
  readonly scope: PassScope;
  /** The declarations in the scope. */
  readonly declarations: DeclarationsByUnit;
  /** Returns whether a unit may exist but has not been read, so that its objects stay as they are. */
  readonly isUnread: (unit: string) => boolean;
  /** True if the source has reported a problem or an unread unit, so that declarations may be missing. */
  readonly hasGaps: boolean;
  /** See `SourceUpdate.apps`. */
  readonly apps: readonly string[];
  /** See `SourceUpdate.addresses`. */
  readonly addresses: ReadonlyMap<string, UnitAddress | null>;
}

export interface Admission {
  /** The declarations that the reconciler may publish. */
  readonly admitted: DeclarationsByUnit;
  /** The IDs of machines that must stay published, although they are no longer declared. */
  readonly retained?: ReadonlySet<string>;
  readonly problems: readonly string[];
  readonly warnings?: readonly string[];
  /** The app of each problem or warning that concerns only one. */
  readonly appByProblem: ReadonlyMap<string, string>;
  /** True if a change in another source may admit more declarations. */
  readonly isWaiting: boolean;
}

/** The parts of a reconciler that its steps use. */
export interface SourceContext {
  readonly source: SourceName;
  readonly publisher: Publisher;
  readonly probes: MachineProbes | null;
  readonly warn: (text: string) => void;
  /** Requests another pass, after this many machines have been removed. */
  readonly onChange: (removed?: number) => void;
}

/** The objects of a pass before anything is written. */
export interface PassDraft {
  readonly scope: PassScope;
  /** The declared objects by `objectKey`. The review may replace and remove them. */
  readonly wanted: Map<string, Wanted>;
  /** The apps that two units define differently. */
  readonly ignoredApps: readonly Wanted[];
  /** The hostnames that are not in `wanted`, because another unit defines them differently. */
  readonly ignoredHostnames: readonly Wanted[];
  readonly unread: readonly UnreadUnit[] | null;
  /** The previous pass's `RetirementPlan.weakened`. */
  readonly weakened: ReadonlySet<string> | undefined;
  readonly isPublished: (one: Wanted) => boolean;
  /** Returns the objects that the source has published or taken over, and that are not in `wanted`. */
  readonly findObsolete: () => Origin[];
}

export interface Review {
  /** The declared objects by `objectKey`, including those that the pass skips or changes. */
  readonly declared: ReadonlyMap<string, Wanted>;
  /** The declared machines, including those that the pass skips. */
  readonly machines: readonly Wanted[];
  /** The objects to remove. */
  readonly obsolete: readonly Origin[];
  readonly conflicts?: readonly SourceError[];
  /** The reasons why objects are skipped. */
  readonly problems?: readonly string[];
  /** The skipped apps whose access rules other objects must wait for. */
  readonly heldApps?: readonly UnreadUnit[];
  /** The keys of the objects that stay because an edit was rejected. */
  readonly frozen?: ReadonlySet<string> | undefined;
  /** Why each app's change needs another pass. */
  readonly waits?: ReadonlyMap<string, () => string>;
  /** A problem that a successful deploy reports, by app. */
  readonly warnings?: ReadonlyMap<string, string> | undefined;
}

/** The steps that a source adds to each pass, in their order. A rejection fails the pass or the object's work. */
export interface PassSteps {
  /** Returns the keys of the objects that the pass must include, although they have not changed. */
  findDue(): Promise<readonly string[] | "all">;
  review(draft: PassDraft): Promise<Review>;
  /** Runs after the apps are written and before the machines are. Returns problems. */
  afterApps(): Promise<readonly string[]>;
  /** Inspects each object that the reconciler verifies. */
  readonly audit: ObjectAudit;
  /** Runs at the end of a pass that has written something. */
  afterWrites(wanted: ReadonlyMap<string, Wanted>, scope: PassScope): Promise<void>;
  stop(): void;
}

export interface SourcePolicy {
  /**
   * True if a declaration replaces an object that this host has published another way, and a hostname is
   * deleted as soon as it is no longer declared. Otherwise, hostnames are shared and can outlive their units.
   */
  readonly isAuthoritative: boolean;
  /** The kinds of object that `admit` writes and removes, and that the reconciler therefore leaves alone. */
  readonly managedKinds?: readonly DeclaredKind[];
  /** Runs at the start of each pass, and must not reject. By default, all declarations are admitted. */
  admit?(state: SourceState): Promise<Admission>;
  /** The reconciler calls it once. By default, it publishes the admitted declarations as they are. */
  createSteps?(context: SourceContext): PassSteps;
  /** Returns the name of a unit in messages, which is its ID by default. */
  describeUnit?(unit: string, declarations: readonly Declaration[]): string;
  /** Throws if another source's declaration must not replace an object that this source has published. */
  checkTakeOver?(stored: StoredObject, declaration: Declaration): void;
}

export type SourcePolicies = Readonly<Record<SourceName, SourcePolicy>>;
