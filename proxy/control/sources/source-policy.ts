/** Defines the rules in which sources differ. The reconciler implements the rules that they share. */
import type { StoredObject } from "../../../replica/store/write/objects.ts";
import type { Declaration, DeclaredKind, SourceName, UnitAddress } from "./source-update.ts";

export type DeclarationsByUnit = ReadonlyMap<string, readonly Declaration[]>;

/** The state of a source at the start of a pass of the reconciler. */
export interface SourceState {
  /** All units, including those that have not been read. Null before the first successful read. */
  readonly units: ReadonlySet<string> | null;
  /** The declarations of the units that have been read. */
  readonly declarations: DeclarationsByUnit;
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
  /** See `SourceMessages`. */
  readonly remedyByMessage?: ReadonlyMap<string, string>;
  /** The app of each problem or warning that concerns only one. */
  readonly appByProblem: ReadonlyMap<string, string>;
  /** True if a change in another source may admit more declarations. */
  readonly isWaiting: boolean;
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
  /** Returns the name of a unit in messages, which is its ID by default. */
  describeUnit?(unit: string, declarations: readonly Declaration[]): string;
  /** Throws if another source's declaration must not replace an object that this source has published. */
  checkTakeOver?(stored: StoredObject, declaration: Declaration): void;
}

export type SourcePolicies = Readonly<Record<SourceName, SourcePolicy>>;
