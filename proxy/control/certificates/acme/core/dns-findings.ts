/**
 * Decides when the DNS records of a hostname that has a certificate are inspected, and when the problems
 * that any check finds are written to its status. An inspection never affects routing or the certificate.
 */
import { AppBudgets } from "./app-budgets.ts";
import type { DnsFinding, HostnameFacts } from "./types.ts";

/** The part of a hostname's state that belongs to the findings. */
export interface FindingsState {
  /** Time of the latest inspection. */
  inspectedAtMs: number;
  /** Whether its lookup has failed. */
  isUnresolved: boolean;
  /** The findings that this edge has written last, as JSON. */
  written: string | null;
}

interface Hostname {
  readonly facts: HostnameFacts;
  readonly findings: FindingsState;
}

export class DnsFindings {
  readonly #retryMs: number;
  readonly #writes = new AppBudgets(WRITES_MAX);

  constructor(retryMs: number) {
    this.#retryMs = retryMs;
  }

  nextInspectionMs({ facts, findings: state }: Hostname): number {
    const isSuspect = state.isUnresolved || storedFindings(facts).length > 0;
    const retries = isSuspect ? SUSPECT_RETRIES : INSPECTION_RETRIES;
    return state.inspectedAtMs + retries * this.#retryMs;
  }

  /** Records an inspection, and returns whether its findings must be written. */
  inspected(hostname: Hostname, findings: readonly DnsFinding[], nowMs: number): boolean {
    const { facts, findings: state } = hostname;
    const wasUnresolved = state.isUnresolved;
    state.inspectedAtMs = nowMs;
    state.isUnresolved = hasFailedLookup(findings);
    // A failed lookup may be brief, and does not show that an earlier problem has been fixed.
    if (state.isUnresolved && (!wasUnresolved || storedFindings(facts).length > 0)) return false;
    return this.admitWrite(hostname, findings, nowMs);
  }

  /** Returns whether findings are new, and charges their write to the hostname's budget. */
  admitWrite(
    { facts, findings: state }: Hostname,
    findings: readonly DnsFinding[],
    nowMs: number,
  ): boolean {
    const text = JSON.stringify(findings);
    if (text === state.written || text === JSON.stringify(storedFindings(facts))) return false;
    this.#writes.prune(nowMs);
    // The addresses of a CDN change all the time, which must not delay the report of another problem.
    const key = `${findings.map(({ code }) => code).join()} ${facts.hostname}`;
    if (this.#writes.withdraw(key, 1, nowMs) > 0) return false;
    state.written = text;
    return true;
  }
}

export function hasFailedLookup(findings: readonly DnsFinding[] = []): boolean {
  return findings.some(({ code }) => code === "lookup");
}

function storedFindings(facts: HostnameFacts): readonly DnsFinding[] {
  return facts.status?.problems ?? [];
}

/** Time between inspections, in multiples of `acme.retry_ms`. By default, it is six hours. */
export const INSPECTION_RETRIES = 360;
/** Time between the inspections of a hostname that has a problem, in the same unit. */
const SUSPECT_RETRIES = 10;
/** Writes in three hours for one hostname and one combination of problems. */
const WRITES_MAX = 3;
