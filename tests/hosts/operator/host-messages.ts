/** The settings of a host process of the operator test, and the messages on its IPC channel. */
import type { CollectorOperation } from "#replica/core/collection/collector.ts";

export interface HostSettings {
  readonly configFile: string;
  /** The computer's name, from which the node name is derived. */
  readonly hostname: string;
  /** Changes with each simulated reboot. */
  readonly bootId: string;
  readonly retentionMs: number;
}

export type HostRequest =
  | { readonly kind: "dump" }
  | { readonly kind: "reloadSchema" }
  /** Makes the process kill itself when an audit reaches this step. */
  | { readonly kind: "killAt"; readonly step: CollectorOperation };

/** The contents of a host's database and routing table. */
export interface HostDump {
  /** The value of each key, such as `machines/a1`. */
  readonly values: Readonly<Record<string, string>>;
  /** The upstream addresses of each hostname, separated by commas. */
  readonly routes: Readonly<Record<string, string>>;
  /** The ranges of versions that the host has received, by actor ID without hyphens. */
  readonly versions: Readonly<Record<string, readonly (readonly [number, number])[]>>;
  readonly epoch: number;
  /** Whether the replica had caught up before the other fields were read, which makes an edge ready. */
  readonly isReady?: boolean;
  /** Whether the replica had yet to repeat its early writes before the other fields were read. */
  readonly hasPendingWrites?: boolean;
  /** Number of audits that this process has finished. */
  readonly audits: number;
}

export type HostMessage =
  | { readonly kind: "started" }
  | { readonly kind: "reply"; readonly id: number; readonly dump: HostDump | null };

/** Exit code of a replica that requests a restart, as it does to get a new ID. */
export const EXIT_RESTART = 75;
