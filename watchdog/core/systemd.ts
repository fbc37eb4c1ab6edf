/**
 * Parses the environment variables of systemd's service protocols: socket activation
 * (sd_listen_fds), status notifications (sd_notify) and the service watchdog (sd_watchdog_enabled).
 */
import { type Result, failure, success } from "#base/result.ts";

/** Environment variables by name. */
export type Environment = Readonly<Record<string, string | undefined>>;

/** A listening socket inherited from the service manager. */
interface PassedSocket {
  /** The socket unit's `FileDescriptorName=`, which defaults to the unit's name. */
  readonly name: string;
  readonly fd: number;
}

/**
 * Removes the service manager's variables from the environment and returns them, so that child
 * processes do not inherit them.
 */
export function takeServiceEnvironment(
  environment: Record<string, string | undefined>,
): Environment {
  const taken: Record<string, string | undefined> = {};
  for (const name of NAMES) {
    if (environment[name] !== undefined) taken[name] = environment[name];
    delete environment[name];
  }
  return taken;
}

/**
 * Returns the sockets passed to process `pid`, in order. Returns none if they are meant for another
 * process.
 */
export function passedSockets(environment: Environment, pid: number): readonly PassedSocket[] {
  const { LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES = "" } = environment;
  const count = Number(LISTEN_FDS);
  if (Number(LISTEN_PID) !== pid || !Number.isSafeInteger(count) || count < 1) return [];
  const names = LISTEN_FDNAMES.split(":");
  return Array.from({ length: Math.min(count, SOCKETS_MAX) }, (_, at) => ({
    name: names[at] ?? "",
    fd: FIRST_SOCKET + at,
  }));
}

/**
 * Assigns sockets to listeners by name. A single socket is assigned to a single listener regardless
 * of its name. Patina opens its own socket for a listener that gets none. A failure is a one-line
 * message.
 */
export function assignSockets(
  passed: readonly PassedSocket[],
  names: readonly string[],
): Result<ReadonlyMap<string, readonly number[]>, string> {
  const [first] = passed;
  const [only] = names;
  if (passed.length === 1 && names.length === 1 && first && only !== undefined) {
    return success(new Map([[only, [first.fd]]]));
  }
  const byName = new Map<string, number[]>();
  for (const { name, fd } of passed) {
    if (!names.includes(name)) {
      const known = names.length === 0 ? "has no listeners" : `knows ${names.join(" and ")}`;
      return failure(
        `the service manager passed a socket named "${name}", but this process ${known};` +
          " set FileDescriptorName= in the socket unit",
      );
    }
    byName.set(name, [...(byName.get(name) ?? []), fd]);
  }
  return success(byName);
}

/**
 * Returns the keep-alive period in milliseconds, which is half the watchdog timeout, or null if the
 * watchdog is off.
 */
export function watchdogPeriodMs(environment: Environment, pid: number): number | null {
  const { WATCHDOG_USEC, WATCHDOG_PID } = environment;
  const limitMs = Number(WATCHDOG_USEC) / 1000;
  const isOurs = WATCHDOG_PID === undefined || Number(WATCHDOG_PID) === pid;
  if (!isOurs || !Number.isFinite(limitMs) || limitMs <= 0) return null;
  return Math.max(limitMs / 2, PERIOD_MIN_MS);
}

/** The service's state as the service manager sees it, based on the notifications sent so far. */
export type ServicePhase = "starting" | "running" | "reloading" | "stopping";

/** Returns the phase after a notification with these assignments. `stopping` is final. */
export function phaseAfter(phase: ServicePhase, assignments: readonly string[]): ServicePhase {
  if (phase === "stopping" || assignments.includes("STOPPING=1")) return "stopping";
  if (assignments.includes("RELOADING=1")) return "reloading";
  return assignments.includes("READY=1") ? "running" : phase;
}

/**
 * Returns the notification that extends `TimeoutStartSec=` or `TimeoutStopSec=`, or null while
 * neither applies. It is sent every `periodMs` and is valid for three periods, so a late or lost
 * one does no harm.
 */
export function extensionNotice(phase: ServicePhase, periodMs: number): string | null {
  return phase === "running" ? null : `EXTEND_TIMEOUT_USEC=${3 * periodMs * 1000}`;
}

/** The first inherited descriptor. Descriptors 0 to 2 are stdin, stdout and stderr. */
const FIRST_SOCKET = 3;
/** Arbitrary sanity limit on the number of inherited sockets. */
const SOCKETS_MAX = 64;
/** Minimum keep-alive period, because each keep-alive spawns a process. */
const PERIOD_MIN_MS = 50;
const NAMES = [
  "LISTEN_PID",
  "LISTEN_FDS",
  "LISTEN_FDNAMES",
  "NOTIFY_SOCKET",
  "WATCHDOG_USEC",
  "WATCHDOG_PID",
];
