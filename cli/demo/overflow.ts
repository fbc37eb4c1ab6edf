/** The tour's traffic spike, which overflows to another region although the app has no limits or settings. */
import { loopback } from "./host-config.ts";
import { type MachineResponse, Traffic } from "./load.ts";
import type { Platform } from "./platform.ts";

const POP = "ams-pop";
const HOSTNAME = "tickets.demo";
/** The machines wait on timers, so their capacity does not depend on this computer's speed. */
const LOCAL = {
  id: "tickets-ams",
  workerName: "ams-worker",
  capacity: { workers: 4, serviceMs: 100 },
};
const REMOTE = {
  id: "tickets-iad",
  workerName: "iad-worker",
  capacity: { workers: 16, serviceMs: 100 },
};
export const OVERFLOW_MACHINES = [LOCAL, REMOTE] as const;

interface Stage {
  readonly ratePerSecond: number;
  /** The stage ends when this many consecutive responses have the expected share of remote ones. */
  readonly responses: number;
  readonly isExpected: (remoteShare: number) => boolean;
  readonly fault: string;
}

export function overflowStep(platform: Platform) {
  return {
    title: "a spike overflows to another region, and traffic returns afterwards",
    happens:
      "The app tickets has no limits or settings. Its machine in Amsterdam can serve 40 requests" +
      " per second. The traffic to ams-pop rises from 20 to 60 per second, and falls again.",
    watch: "ams-pop sends the excess to Ashburn until the spike ends, and no request fails.",
    run: () => sendSpike(platform),
  };
}

async function sendSpike(platform: Platform): Promise<{ facts: string[]; faults: string[] }> {
  await publish(platform);
  const facts: string[] = [];
  const faults: string[] = [];
  const origin = `http://${loopback(platform.host(POP).httpPort)}`;
  const traffic = new Traffic({
    pop: POP,
    origin,
    host: HOSTNAME,
    ratePerSecond: QUIET.ratePerSecond,
  });
  traffic.start();
  for (const stage of STAGES) {
    traffic.setRate(stage.ratePerSecond);
    const responses = await waitForShare(traffic, stage);
    if (responses === null) {
      faults.push(stage.fault);
      break;
    }
    facts.push(`at ${stage.ratePerSecond} per second: ${describe(responses)}`);
  }
  await traffic.stop();
  for (const [kind, count] of traffic.total.failures)
    faults.push(`${count} requests failed with ${kind}`);
  return { facts, faults };
}

async function publish(platform: Platform): Promise<void> {
  for (const { id, workerName } of OVERFLOW_MACHINES) {
    const { place, port } = platform.machine(id);
    await platform.spawnMachine(id);
    await platform.put(workerName, `/v1/machines/${id}`, {
      app: "tickets",
      region: place.region,
      state: "started",
      services: [{ name: "web", address: loopback(port) }],
    });
  }
  await platform.put(LOCAL.workerName, `/v1/hostnames/${HOSTNAME}`, { app: "tickets" });
  await Promise.all([POP, "iad-pop"].map((pop) => platform.waitRouted(pop, HOSTNAME)));
}

/** Returns the latest responses once they are as the stage expects, or null on timeout. */
async function waitForShare(traffic: Traffic, stage: Stage): Promise<MachineResponse[] | null> {
  const latest: MachineResponse[] = [];
  const last = await traffic.nextResponse((response) => {
    if (latest.push(response) > stage.responses) latest.shift();
    return (
      latest.length === stage.responses &&
      stage.isExpected(countOf(REMOTE.id, latest) / latest.length)
    );
  }, STAGE_LIMIT_MS);
  return last === null ? null : latest;
}

function describe(responses: readonly MachineResponse[]): string {
  const machines = OVERFLOW_MACHINES.map(({ id }) => `${id} (${countOf(id, responses)})`);
  const sorted = responses
    .map(({ latencyMs }) => latencyMs)
    .toSorted((left, right) => left - right);
  return `${POP} -> ${machines.join(", ")}, median ${sorted[sorted.length >> 1]?.toFixed(0)} ms`;
}

function countOf(id: string, responses: readonly MachineResponse[]): number {
  return responses.filter(({ machineId }) => machineId === id).length;
}

/** Half of the local machine's capacity. */
const QUIET = { ratePerSecond: 20, responses: 50, isExpected: (share: number) => share === 0 };
/** A third of the spike exceeds the local machine's capacity. */
const SPIKE = { ratePerSecond: 60, responses: 240, isExpected: (share: number) => share >= 0.3 };
const STAGES: readonly Stage[] = [
  { ...QUIET, fault: `${POP} did not settle on ${LOCAL.id}` },
  { ...SPIKE, fault: `${POP} did not send the excess to ${REMOTE.id}` },
  { ...QUIET, fault: `${POP} did not return to ${LOCAL.id}` },
];
/** Far longer than a stage needs, even on a busy computer. */
const STAGE_LIMIT_MS = 60_000;
