/**
 * `patina demo`: starts a small three-region platform on this computer and runs a guided tour of
 * it.
 */
import { existsSync, readdirSync } from "node:fs";
import { resolve } from "node:path";
import { confirm } from "../../terminal/confirm.ts";
import { requireQuicBackend } from "../../config/native-components.ts";
import { Platform } from "../../demo/platform.ts";
import { FIRST_HOSTS, HOSTS, MACHINES } from "../../demo/inventory.ts";
import { RATE_PER_SECOND, STEPS, Tour, type StepResult } from "../../demo/tour.ts";
import { View } from "../../demo/view.ts";

/** Runs the demo. With `once`, it exits after the tour, with code 1 if any step failed. */
export async function demo(options: {
  once?: boolean;
  keep?: boolean;
  folder: string;
  yes?: boolean;
}): Promise<void> {
  await requireQuicBackend("auto");
  if (isForeign(options.folder)) {
    const plan = `this deletes everything in ${options.folder}, which was not created by the demo`;
    await confirm(plan, options);
  }
  const startedMs = performance.now();
  const hosts = FIRST_HOSTS.length;
  const isOnce = options.once === true;
  const isPlain = isOnce || !process.stdout.isTTY;
  const view = new View({ isPlain, hosts, steps: isOnce ? STEPS + 1 : STEPS });
  for (const line of INTRODUCTION) view.line(line);
  view.phase(`Starting ${hosts} hosts (about 10 s on two idle cores)`);
  const interrupted = onceInterrupted();
  // After a failure, the directory is kept, because the logs in it show the cause.
  let hasEnded = false;
  let platform: Platform | null = null;
  let tour: Tour | null = null;
  try {
    platform = await Platform.create({
      folder: options.folder,
      hosts: HOSTS,
      machines: MACHINES,
      onEvent: (line) => view.event(line),
    });
    const running = new Tour(platform, view);
    tour = running;
    const isStarted = await Promise.race([running.start().then(() => true), interrupted]);
    if (isStarted) {
      view.event(`sending ${RATE_PER_SECOND} requests per second to each edge`);
      view.line(`Watch the tour in the dashboard: ${platform.dashboardUrl}`);
      view.line(`Sign in with the token ${platform.token}`);
      view.follow(platform, () => running.trafficByPop.values());
      const isFinished = await Promise.race([running.run().then(() => true), interrupted]);
      if (isFinished && !isOnce) {
        for (const line of invitation(platform)) view.line(line);
        view.phase("The tour is over, but the platform is still running. Press Ctrl-C to stop it.");
        await interrupted;
      }
    }
    hasEnded = true;
  } finally {
    view.stop();
    await tour?.stop();
    if (isOnce && tour !== null && tour.trafficByPop.size > 0) tour.account();
    view.line("");
    view.line("Stopping all processes ...");
    const hasFailedStep = tour?.results.some(({ faults }) => faults.length > 0) === true;
    const isKept = options.keep === true || !hasEnded || hasFailedStep;
    await platform?.stop({ keep: isKept });
    if (isKept && platform !== null)
      view.line(`Logs and databases are in ${resolve(options.folder)}`);
  }
  if (isOnce) process.exitCode = summarise(tour?.results ?? [], view, startedMs);
}

/** Returns true if the directory is not empty and was not created by an earlier demo run. */
function isForeign(folder: string): boolean {
  const names = existsSync(folder) ? readdirSync(folder) : [];
  return names.length > 0 && !HOSTS.some(({ name }) => names.includes(name));
}

function summarise(results: readonly StepResult[], view: View, startedMs: number): number {
  const passed = results.filter((result) => result.faults.length === 0).length;
  const seconds = ((performance.now() - startedMs) / 1000).toFixed(1);
  view.line(`${passed} of ${STEPS + 1} steps passed, ${seconds} s`);
  return passed === STEPS + 1 ? 0 : 1;
}

function invitation(platform: Platform): string[] {
  const edges = [...platform.hosts.values()].filter((host) => host.kind === "edge");
  const [first] = edges;
  return [
    "",
    `The dashboard is at ${platform.dashboardUrl}`,
    `Sign in with the token ${platform.token}`,
    "Try it in another terminal:",
    ...edges.map(
      (host) => `  curl -si -H 'Host: ${platform.hostname}' http://127.0.0.1:${host.httpPort}/`,
    ),
    `  bin/patina status --config ${first?.folder}/patina.toml`,
  ];
}

/** Resolves at the first SIGINT or SIGTERM. */
function onceInterrupted(): Promise<false> {
  return new Promise((done) => {
    // Use `on`, not `once`. Otherwise the library that restores the cursor on a signal would see no
    // other listener, and would exit before the platform has stopped.
    for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => done(false));
  });
}

const INTRODUCTION = [
  "Patina routes each request to the machine (backend instance) that will respond soonest.",
  "This demo runs 3 regions on your computer. Each is a cluster of one edge (the proxy, such" +
    " as ams-pop) and one worker host (which runs machines, such as ams-worker). Traffic between" +
    " regions is delayed to match real distances.",
  "",
];
