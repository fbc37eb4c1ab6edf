/**
 * Determines whether an app's machines can serve. It reads the candidate lists in place, so a healthy app
 * costs a few memory reads per machine, and only a machine that no list contains has its rows decoded.
 */
import { isDormant } from "../autostart/autostart-states.ts";
import { avoidanceOf } from "../pick/candidate-view.ts";
import { hasServingService, isUsable } from "../pick/explanation.ts";
import type { Candidates } from "./candidates/candidates.ts";
import { APP, blockEnd, CANDIDATE, MACHINE, SERVICE } from "./memory/layout.ts";
import type { Rows } from "./records/rows.ts";
import type { TableReader } from "./table-reader.ts";

export interface AppHealth {
  /** Number of machines that can serve, or null if `rowsMax` was too low to check all of them. */
  readonly serving: number | null;
  /** Null for a healthy app, and for one whose machines have all been stopped. */
  readonly problem: "machines" | "no-machines" | null;
  /** Number of machines that were visited. */
  readonly machines: number;
  /** Number of rows that were decoded. */
  readonly rows: number;
}

interface HealthParts {
  readonly rows: Rows;
  readonly candidates: Candidates;
  readonly reader: TableReader;
}

/** `app` is the offset of the app's record. Decoding stops after `rowsMax` machines, services and checks. */
export function healthOf(
  parts: HealthParts,
  app: number,
  { nowMs, rowsMax }: { readonly nowMs: number; readonly rowsMax: number },
): AppHealth {
  const { machines, checks, started } = parts.rows;
  const { words } = parts.reader.memory;
  if (machines.first(app) === 0) return isUnserved(parts, app) ? UNSERVED : EMPTY;
  const isUsableByMachine = checkCandidates(parts, app, nowMs);
  const count = { machines: 0, rows: 0, serving: 0, failing: 0, cordoned: 0 };
  for (let machine = machines.first(app); machine !== 0; machine = machines.next(machine)) {
    count.machines += 1;
    if (words[machine + MACHINE.state] !== started) continue;
    let isServing = isUsableByMachine.get(machine);
    if (isServing === undefined) {
      if (count.rows <= rowsMax) count.rows += 1 + countParts(parts.rows, machine);
      if (count.rows > rowsMax) continue;
      isServing = hasServingService(parts, machines.id(machine));
    }
    if (isServing) count.serving += 1;
    else if (checks.hasCordon(machine)) count.cordoned += 1;
    else count.failing += 1;
  }
  const serving = count.rows > rowsMax ? null : count.serving;
  // A cordon is deliberate, so it is a problem only if it leaves the app without a machine.
  const isUnhealthy = count.failing > 0 || (count.cordoned > 0 && serving === 0);
  const problem = isUnhealthy ? "machines" : null;
  return { serving, problem, machines: count.machines, rows: count.rows };
}

/** Returns the number of a machine's services and checks. */
export function countParts({ services, checks }: Rows, machine: number): number {
  let size = 0;
  for (const list of [services, checks]) {
    for (let one = list.first(machine); one !== 0; one = list.next(one)) size += 1;
  }
  return size;
}

/** Returns whether an app without local machines has a hostname, but no other region and no rule to serve it. */
function isUnserved({ rows: { apps }, reader }: HealthParts, app: number): boolean {
  const hasRegions = reader.memory.words[app + APP.regions] !== 0;
  return app !== 0 && !hasRegions && apps.hasHostnames(app) && !apps.isRuleTarget(app);
}

/** Maps each machine in the app's candidate lists to whether the edge sends traffic to all its listed services. */
function checkCandidates(
  { rows, reader }: HealthParts,
  app: number,
  nowMs: number,
): Map<number, boolean> {
  const { words } = reader.memory;
  const { routes } = rows.apps;
  const isUsableByMachine = new Map<number, boolean>();
  for (let route = app; route !== 0;) {
    const block = words[route + APP.block] as number;
    for (let at = block + 1; at < blockEnd(words, block); at += CANDIDATE.words) {
      const cell = words[at + CANDIDATE.cell] as number;
      const generation = words[at + CANDIDATE.generation] as number;
      if (isDormant(generation)) continue;
      const isHostDown = reader.hosts.isDown(words[at + CANDIDATE.host] as number);
      const avoidedFor = avoidanceOf(reader, { cell, generation }, { isHostDown, nowMs });
      const machine = words[(words[at + CANDIDATE.service] as number) + SERVICE.machine] as number;
      const isReached = isUsable(avoidedFor) && !reader.cells.isUnreachable(cell);
      isUsableByMachine.set(machine, isReached && isUsableByMachine.get(machine) !== false);
    }
    route = route === app ? routes.first(app) : routes.next(route);
  }
  return isUsableByMachine;
}

const EMPTY: AppHealth = { serving: 0, problem: null, machines: 0, rows: 0 };
const UNSERVED: AppHealth = { ...EMPTY, problem: "no-machines" };
