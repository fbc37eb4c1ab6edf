/** Injects faults for demos and tests. None of this code runs unless the config enables it. */
import { pbkdf2Sync } from "node:crypto";
import { joinHostPort } from "#base/net/host-port.ts";
import type { FaultInjection } from "#replica/replica.ts";
import type { Changeset, RowChange } from "#replica/types.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { DelayEmulation, Pick, PickRequest, Router } from "../upstream/types.ts";

/**
 * Returns the delays for UDP packets, which are half of each emulated round trip, or undefined if
 * none are configured.
 */
export function udpFaults(fault: PatinaConfig["fault"]): FaultInjection | undefined {
  if (!fault.enabled || Object.keys(fault.udp_rtt_ms).length === 0) return undefined;
  const rttByAddress = new Map(Object.entries(fault.udp_rtt_ms));
  return { delayMs: (remote) => (rttByAddress.get(remote) ?? 0) / 2 };
}

/** Returns the delays for connections to machines, or undefined if none are configured. */
export function tcpDelays(fault: PatinaConfig["fault"]): DelayEmulation | undefined {
  if (!fault.enabled || Object.keys(fault.tcp_rtt_ms).length === 0) return undefined;
  const rttByAddress = new Map(Object.entries(fault.tcp_rtt_ms));
  return {
    oneWayDelayMs: ({ host, port }) => (rttByAddress.get(joinHostPort(host, port)) ?? 0) / 2,
  };
}

/**
 * Returns the `fault.stall_row` hook, which the routing table calls with each row and the current
 * step. Returns undefined unless the fault is configured and `watchdog.allow_fault_injection` is
 * set.
 */
export function rowFault(
  config: PatinaConfig,
): ((change: RowChange, at: "apply" | "rebuild") => void) | undefined {
  const { enabled, stall_row: wanted } = config.fault;
  if (!enabled || !config.watchdog.allow_fault_injection || wanted === undefined) return undefined;
  let slowMs = 1;
  return ({ table, row }, at) => {
    if (table !== wanted.table || row?.[wanted.column] !== wanted.value) return;
    if (at === wanted.at) blockForEver();
    if (at === "rebuild") return;
    switch (wanted.at) {
      case "throw":
        return crash("a row that cannot be applied");
      case "deadlock":
        return waitOnNothing(Infinity);
      case "slow":
        waitOnNothing(slowMs);
        slowMs *= 2;
        return;
      case "memory":
        return fillMemory();
      case "apply":
      case "rebuild":
        return;
    }
  };
}

/** The `fault.stall_changes` entries, which match changesets that stall or crash a thread. */
export type ChangesetFaults = PatinaConfig["fault"]["stall_changes"];

/**
 * Returns the hook that the replica or store thread calls before handling each changeset, or
 * undefined if no fault is configured for that thread.
 */
export function changesetFault(
  faults: ChangesetFaults,
  loop: "replica" | "store",
): ((changeset: Changeset) => void) | undefined {
  const own = faults.filter((fault) => fault.loop === loop);
  if (own.length === 0) return undefined;
  return (changeset) => {
    const changes = changeset.kind === "full" ? changeset.changes : [];
    const met = own.find(({ table, column, value }) =>
      changes.some((one) => one.table === table && one.cid === column && one.val === value),
    );
    if (met?.at === "loop") blockForEver();
    if (met?.at === "native") blockInNative();
    if (met?.at !== "throw") return;
    const why = "a changeset that cannot be handled";
    // The merge code catches exceptions and rejects the changeset, so also throw where nothing can
    // catch it.
    process.nextTick(crash, why);
    crash(why);
  };
}

/**
 * Wraps a router so that a request to `stall_path` blocks the event loop forever, one to
 * `livelock_path` keeps it busy forever, and one to `crash_path` throws an uncaught exception.
 * Returns the router unchanged if no such fault applies to `loop`.
 */
export function withFaultPaths(router: Router, fault: PatinaConfig["fault"], loop: string): Router {
  const { enabled, stall_path: stallPath, crash_path: crashPath, loop: only = loop } = fault;
  const { livelock_path: livelockPath } = fault;
  const hasFault = [stallPath, crashPath, livelockPath].some((path) => path !== undefined);
  if (!enabled || !hasFault || only !== loop) return router;
  return {
    pick: (request: PickRequest): Pick => {
      if (request.target === stallPath) blockForEver();
      if (request.target === crashPath) crash("crash_path was requested");
      if (request.target === livelockPath) spinForEver();
      return router.pick(request);
    },
    findHealthy: (request, excluded) => router.findHealthy(request, excluded),
    started: (upstream) => router.started(upstream),
    finished: (upstream, outcome) => router.finished(upstream, outcome),
    connectFailed: (upstream, code) => router.connectFailed(upstream, code),
    connectRtt: (upstream, ms) => router.connectRtt(upstream, ms),
    noteUse: (upstream) => router.noteUse?.(upstream),
    recordStart: (upstream, facts) => router.recordStart(upstream, facts),
    recordOpen: (upstream, facts) => router.recordOpen(upstream, facts),
    recordBody: (facts) => router.recordBody(facts),
    recordEnd: (upstream, facts) => router.recordEnd(upstream, facts),
    existingAppOf: (route) => router.existingAppOf(route),
    settingsOf: (host) => router.settingsOf(host),
    suspensionSerial: () => router.suspensionSerial(),
    appOf: (host) => router.appOf(host),
    broadRouteOf: (host) => router.broadRouteOf(host),
    serviceOf: (host) => router.serviceOf(host),
    isGone: (upstream) => router.isGone(upstream),
    isHostDown: (upstream) => router.isHostDown(upstream),
    canOriginFailOver: (request) => router.canOriginFailOver(request),
    keysElsewhere: (...miss) => router.keysElsewhere(...miss),
  };
}

/** Keeps the event loop busy forever, while timers and I/O still run. */
function spinForEver(): void {
  // Burn some CPU in each iteration, as a real bug would.
  const untilMs = performance.now() + SPIN_MS;
  while (performance.now() < untilMs);
  setImmediate(spinForEver);
}

/** Blocks for `ms` milliseconds without using CPU, like a deadlocked thread. */
function waitOnNothing(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/**
 * Allocates until V8 aborts the process. Like a real leak, this takes seconds even on a fast host.
 */
function fillMemory(): never {
  const held: number[][] = [];
  for (;;) {
    held.push(Array.from({ length: 10_000 }, () => held.length + 0.5));
    waitOnNothing(1);
  }
}

/** Throws an exception that is meant to go uncaught. */
function crash(why: string): never {
  throw new Error(`injected fault: ${why}`);
}

/**
 * Blocks in native code, where a thread cannot be terminated, with a key derivation that takes an
 * hour.
 */
function blockInNative(): void {
  pbkdf2Sync("", "", 2 ** 31 - 1, 64, "sha512");
}

/** Loops forever. The function's name appears in the stall report. */
function blockForEver(): never {
  for (;;) {
    // Busy-wait, as a real bug would.
  }
}

const SPIN_MS = 5;
