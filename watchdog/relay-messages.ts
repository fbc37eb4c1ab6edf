/**
 * The JSON messages on the IPC channels between a supervisor, its relay processes and its edge processes.
 *
 * A supervisor outlives upgrades, so it forwards each `body` without reading it, and every receiver ignores
 * a kind that it does not know.
 */
import type { LogLevel } from "#base/logger.ts";

/** A message from the supervisor to a relay process. */
export type RelayCommand =
  | { readonly kind: "forward"; readonly body: unknown }
  /** Another relay has the port. The process exits when its streams have ended, or at the deadline. */
  | { readonly kind: "retire"; readonly deadlineMs: number }
  /** The host is stopping. The relay keeps accepting connections, at least until `exit`. */
  | { readonly kind: "stop" }
  /** The edge process of a stopping host has exited. */
  | { readonly kind: "exit" };

/** A message from a relay process to the supervisor. */
export type RelayEvent =
  | { readonly kind: "forward"; readonly body: unknown }
  | { readonly kind: "beat" }
  /** The relay has tried to listen for the first time. */
  | { readonly kind: "started" }
  | { readonly kind: "log"; readonly line: string; readonly level: LogLevel }
  | { readonly kind: "crashed"; readonly error: string };

/** A message from the supervisor to an edge process. An edge process sends only bodies. */
export type RelayNotice = {
  readonly pid: number;
  /** Whether the relay has the receiver's config. Otherwise it belongs to another side of an upgrade. */
  readonly isOwn: boolean;
} & RelayUpdate;

export type RelayUpdate =
  | { readonly kind: "forward"; readonly body: unknown }
  | { readonly kind: "exited"; readonly reason: string };

/** Interval between a relay's beats. */
export const RELAY_BEAT_MS = 500;
