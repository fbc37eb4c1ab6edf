/**
 * Runs one seed of the operator test: a cluster of real processes under constant writes, to which an
 * operator applies random actions. After each action, and again after the audits that follow, every
 * host must have and route exactly what was acknowledged. The seed fixes the actions, but not the timing.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { createPrng } from "#base/prng.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { LIMIT_MS } from "../../support/request-fixture.ts";
import { ACTIONS, finishRollout, type ActionName } from "./actions.ts";
import { Fleet } from "./fleet.ts";
import { createOldFleet } from "./old-fleet.ts";
import { checkTraffic } from "./real-edge.ts";

interface ScenarioOptions {
  readonly seed: number;
  /** The actions to apply, in order. By default, the seed selects two. */
  readonly actions?: readonly ActionName[] | undefined;
  /** Whether to finish with requests through a real edge. */
  readonly hasTraffic?: boolean | undefined;
  readonly limitMs?: number | undefined;
}

interface ScenarioResult {
  /** The cluster, the actions and the number of writes. */
  readonly summary: string;
  /** Null if the seed has passed. Otherwise `folder` has the logs and the data directories. */
  readonly failure: { readonly text: string; readonly folder: string } | null;
}

export async function runScenario(options: ScenarioOptions): Promise<ScenarioResult> {
  const { seed, limitMs = LIMIT_MS } = options;
  const prng = createPrng(seed);
  const size = 2 + prng.below(2);
  const isOld = prng.below(2) === 0;
  const hasOwnerRule = prng.below(4) === 0;
  const idleEpochs = 10 + prng.below(20);
  const actions = options.actions ?? prng.sample(Object.keys(ACTIONS) as ActionName[], 2);
  const folder = mkdtempSync(join(tmpdir(), `patina-operator-${seed}-`));
  const [machinePort = 0] = await freePorts(1);
  const hasSnapshots =
    actions.includes("grow") || actions.includes("lose-source") || seed % 2 === 1;
  const hasLongRetention = actions.includes("rollback-two");
  const traits = { hasOwnerRule, hasSnapshots, hasLongRetention };
  const fleet = new Fleet({ seed, folder, ...traits, machinePort, limitMs });
  let phase = "setup";
  let audited = 0;
  let failure: ScenarioResult["failure"] = null;
  try {
    for (let added = 0; added < size; added += 1) await fleet.addHost();
    if (isOld) createOldFleet(fleet.hosts[0]!, idleEpochs);
    await Promise.all(fleet.hosts.map((host) => host.start()));
    await fleet.run(0.3, 0.6);
    await fleet.converge();
    for (const action of actions) {
      phase = action;
      fleet.resumeWriters();
      await ACTIONS[action](fleet);
      await fleet.run(0.2, 0.6);
      await fleet.converge();
    }
    phase = "audits";
    fleet.resumeWriters();
    // A rollout can suspend audits, so the test allows only the time in which they would do damage.
    if (fleet.rolloutWriter !== null) await fleet.run(1.5, 1.5);
    await finishRollout(fleet);
    audited = await fleet.awaitAudits();
    const values = await fleet.converge();
    phase = "traffic";
    if (options.hasTraffic === true) await checkTraffic(fleet, values);
  } catch (error) {
    failure = { text: `${phase}: ${errorText(error)}`, folder };
    fleet.trace(`# failed after ${failure.text}`);
  }
  await fleet.close();
  const count = (event: string): number =>
    fleet.hosts.reduce((sum, one) => sum + one.countLogged(event), 0);
  const events = `${count("snapshot-installed")} snapshots; ${count("collection-audit-failed")} audit reports`;
  if (failure === null) rmSync(folder, { recursive: true });
  const { acknowledged, destroyed } = fleet.oracle.counts;
  const cluster = `${size} hosts${isOld ? ", old" : ""}${hasOwnerRule ? ", owner rule" : ""}`;
  const writes = `${acknowledged} writes, ${destroyed} destroyed; ${audited} of ${fleet.hosts.length} audited`;
  return {
    summary: `${cluster}; ${actions.join(" ")}; ${writes}; ${events}`,
    failure,
  };
}
