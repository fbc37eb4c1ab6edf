/** Describes the progress of a join from a snapshot, for the log and `patina status`. */
import type { Address } from "../types.ts";

export interface SnapshotProgress {
  readonly step: "waiting" | "preparing" | "receiving" | "checking" | "installing";
  readonly peer: Address | null;
  readonly bytes: number;
  readonly totalBytes: number;
}

export function progressText({ step, peer, bytes, totalBytes }: SnapshotProgress): string {
  switch (step) {
    case "waiting":
      return "waiting for a peer that is free to send a snapshot";
    case "preparing":
      return `waiting for ${peer} to create a snapshot`;
    case "receiving":
      return `received ${mibText(bytes)} of a snapshot of ${mibText(totalBytes)} from ${peer}`;
    case "checking":
    case "installing":
      return `${step} the snapshot from ${peer}`;
  }
}

export function mibText(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`;
}
