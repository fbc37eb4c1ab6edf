/** Builds and controls `sick-host.c`, which injects faults into the processes that preload it. */
import { execFileSync } from "node:child_process";
import { closeSync, openSync, readFileSync, writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";

/** `slow` delays each write by 100 ms. `stalled` blocks writes, and `unreachable` blocks every operation. */
const DISK_STATES = [
  "healthy",
  "slow",
  "stalled",
  "unreachable",
  "full",
  "read-only",
  "sync-stalled",
  "sync-failing",
] as const;
export type DiskCondition = (typeof DISK_STATES)[number];

export class SickHost {
  /** The environment of a process that runs on this host. */
  readonly env: Readonly<Record<string, string>>;
  isResolverSilent = false;
  readonly #control: string;

  /** Puts its own files in `directory`. The faults of the disk apply to paths that start with `disk`. */
  constructor(directory: string, disk: string) {
    const library = join(directory, "sick-host.so");
    const source = join(import.meta.dirname, "sick-host.c");
    execFileSync("cc", ["-shared", "-fPIC", source, "-o", library, "-ldl"]);
    this.#control = join(directory, "control");
    writeFileSync(this.#control, Buffer.alloc(FINDINGS_OFFSET + FINDINGS_BYTES));
    this.env = { LD_PRELOAD: library, SICK_CONTROL: this.#control, SICK_DISK: disk };
  }

  /** The blocking calls that the audited processes have made on threads that must not block. */
  get findings(): string[] {
    const text = readFileSync(this.#control, "latin1").slice(FINDINGS_OFFSET);
    return text.split("\0").filter((finding) => finding !== "");
  }

  setDisk(condition: DiskCondition): void {
    this.#write(0, DISK_STATES.indexOf(condition));
  }

  setClockOffset(seconds: number): void {
    this.#write(1, seconds);
  }

  setResolverSilent(isSilent: boolean): void {
    this.isResolverSilent = isSilent;
    this.#write(2, Number(isSilent));
  }

  /** Replaces the audited processes. 0 is no process. */
  audit(supervisor: number, edge: number): void {
    this.#write(3, supervisor, edge);
  }

  #write(slot: number, ...values: readonly number[]): void {
    const fd = openSync(this.#control, "r+");
    writeSync(fd, Int32Array.from(values), 0, values.length * 4, slot * 4);
    closeSync(fd);
  }
}

const FINDINGS_OFFSET = 24;
const FINDINGS_BYTES = 16 * 256;
