/** Defines the writes that a member performs for a restricted host. */

/** A machine as its restricted host has stored it. Its checks have no definitions. */
export interface HostedMachine {
  readonly id: string;
  readonly appId: string;
  readonly region: string;
  readonly state: string;
  readonly version?: string;
  readonly services: readonly Readonly<
    Record<"name" | "address" | "protocol", string> &
      Record<"softLimit" | "hardLimit", number> & {
        via?: string;
        serverName?: string;
        connectAs?: string;
      }
  >[];
  readonly checks: readonly Readonly<Record<"service" | "name" | "status", string>>[];
  readonly isCordoned: boolean;
  /** The host's `updated_at`, by which autostart recognizes that an edge has applied a state. */
  readonly updatedAtMs: number;
}

export interface HostedWrite {
  readonly host: string;
  /** The machine's ID in the cluster. */
  readonly id: string;
  /** Null deletes the machine. */
  readonly machine: HostedMachine | null;
  /** Whether the write rate limit allows creating the machine. */
  readonly mayInsert: boolean;
  /** Whether the write rate limit allows an update. Taking a machine out of service is always allowed. */
  readonly mayUpdate: boolean;
}

/** `withdrawn` is an update that takes the machine out of service. */
export type HostedOutcome =
  | "unchanged"
  | "delayed"
  | "inserted"
  | "updated"
  | "withdrawn"
  | "deleted";
