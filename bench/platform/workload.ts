/**
 * Defines the simulated platform: its apps, their machines, and the sequence of changes.
 *
 * Apps and machines are numbers. App N starts on machine N. Each change moves one app to a machine with
 * the next unused number, so a higher number is always a newer machine.
 */

/** Size of every response body. It starts with the number of the machine that sent it. */
export const BODY_BYTES = 1_024;
/** Number of digits of the machine number in a response body. */
export const MACHINE_DIGITS = 8;

/** A proxy that is configured for all apps. */
export interface PlatformProxy {
  /** PID of the root of the proxy's process tree. */
  readonly pid: number;
  /** Root PIDs of the worker hosts from which the proxy receives its changes, if it has any. */
  readonly workerPids?: readonly number[];
  readonly port: number;
  readonly tlsPort: number;
  /** Moves an app to another machine. Resolves when the proxy has accepted the change. */
  move(app: number, machine: number): Promise<void>;
}

/** Returns the app's name. All names have the same length. */
export function nameOf(app: number): string {
  return `app-${String(app).padStart(6, "0")}`;
}

export function hostnameOf(app: number): string {
  return `${nameOf(app)}.test`;
}

/** Returns a machine's own loopback address, so that no proxy can share connections between apps. */
export function ipOf(machine: number): string {
  const digit = (place: number): number => 1 + (Math.floor(machine / 250 ** place) % 250);
  return `127.${digit(2)}.${digit(1)}.${digit(0)}`;
}

/** Returns the app that a machine belongs to. Changes visit all apps in a scattered order. */
export function appOf(machine: number, apps: number): number {
  return machine < apps ? machine : ((machine - apps) * STRIDE) % apps;
}

/** Returns a function that maps a uniform number in [0, 1) to an app, by Zipf's law with exponent 1. */
export function createZipf(apps: number): (uniform: number) => number {
  let total = 0;
  const sums = Float64Array.from({ length: apps }, (_, app) => (total += 1 / (app + 1)));
  return (uniform) => {
    let low = 0;
    let high = apps - 1;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((sums[middle] as number) > uniform * total) high = middle;
      else low = middle + 1;
    }
    return low;
  };
}

/** A prime, so that it shares no factor with a round number of apps. */
const STRIDE = 7_919;
