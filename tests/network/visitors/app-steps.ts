/** Performs the steps that change an app, as the manual tells an operator to. */
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../support/request-fixture.ts";
import { type Apps, type Copy, RULE_SETTINGS } from "./apps.ts";
import { type Backend, CHECK_PATH } from "./backend.ts";
import type { Cluster } from "./cluster.ts";
import { CONFLICT, type Rule } from "./history.ts";
import type { Host, Program } from "./host.ts";
import type { Journal } from "./journal.ts";
import { ALIAS, APPS, type HostName, hostnameOf, WILDCARD } from "./layout.ts";
import type { AppStep, Version } from "./steps.ts";

/** The parts of a run on which steps act. */
export interface World {
  readonly cluster: Cluster;
  readonly apps: Apps;
  readonly journal: Journal;
  /** The program to which hosts are upgraded. */
  readonly program: Program;
}

export async function performAppStep(step: AppStep, world: World): Promise<void> {
  const { apps } = world;
  if (step.kind === "add-host") return addHost(step, world);
  const copy = apps.copy(step.app, step.host);
  switch (step.kind) {
    case "deploy":
      return deploy(copy, step.version, world);
    case "restart-deploy":
      return deployWithRestart(copy, step, world);
    case "conflict":
      return writeConflictingRules(step, world);
    case "resolve":
      copy.rule = step.rule;
      apps.recordRule(copy.app, step.rule);
      break;
    case "drain":
      return drain(copy, world);
    case "slow-down":
      return slowDown(copy.backends[0]!);
    case "crash-backend":
      return crashBackend(copy, step.durationMs, world);
    case "change-rule":
    case "unprotect":
      return replaceRule(copy, step.rule, world);
    case "race":
      // The other host's edit does not contain the rule, and must not remove it.
      apps.copy(step.app, step.other).revision += 1;
      apps.writeSites(step.other);
      copy.rule = step.rule;
      apps.recordRule(copy.app, step.rule);
      break;
    case "edit":
      copy.revision += 1;
      break;
    case "reorder":
      copy.backends.reverse();
      break;
    case "protect":
      copy.rule = step.rule;
      apps.recordRule(copy.app, step.rule);
      if (!step.hasNewBackend) break;
      copy.backends[0] = await apps.startBackend(copy);
      apps.recordPlacement(copy.app);
      break;
    case "move-alias":
      for (const app of ALIAS.apps) apps.copy(app, ALIAS.host).hasAlias = app === copy.app;
      apps.recordOwner(ALIAS.hostname, copy.app);
      break;
    case "move":
      await duplicate(copy, step.to, world);
      remove(copy, world);
      break;
    case "delete":
      remove(copy, world);
      break;
  }
  apps.writeSites(copy.host);
  await sleep(EDIT_MS);
}

async function addHost(step: AppStep & { kind: "add-host" }, world: World): Promise<void> {
  const { app, host, rule } = step;
  const { cluster, apps } = world;
  const joined = await cluster.join(host);
  const copy = apps.addCopy(app, host, rule);
  copy.backends.push(await apps.startBackend(copy));
  apps.recordPlacement(app);
  apps.writeSites(host);
  await joined.start();
  await waitUntilHealthy(joined, copy.backends[0]!);
}

/** The outage lasts until both hosts have stored their rule, so neither write can follow the other. */
async function writeConflictingRules(
  { app, host, rule, other, otherRule }: AppStep & { kind: "conflict" },
  { cluster, apps, journal }: World,
): Promise<void> {
  const write = async (name: HostName, value: Rule): Promise<void> => {
    apps.copy(app, name).rule = value;
    apps.recordRule(app, value);
    apps.writeSites(name);
    await until(`${name} has stored its rule of ${app}`, async () => {
      const text = await cluster.host(name).api.expectOk("GET", `/v1/apps/${app}`);
      const { settings = {} } = JSON.parse(text) as { settings?: object };
      return RULE_SETTINGS[value.kind] in settings;
    });
  };
  await journal.fault(
    { kind: "interrupt", host: other },
    () => cluster.network.isolate([cluster.host(other)]),
    async () => {
      const writes = [write(host, rule), write(other, otherRule)];
      apps.recordRule(app, CONFLICT);
      await Promise.all([...writes, sleep(CONFLICT_OUTAGE_MS)]);
      await cluster.network.heal();
    },
  );
}

async function deployWithRestart(
  copy: Copy,
  { version, restarted, afterMs }: AppStep & { kind: "restart-deploy" },
  world: World,
): Promise<void> {
  const host = world.cluster.host(restarted);
  const restart = async (whileOff?: () => Promise<void>): Promise<void> => {
    await world.journal.fault({ kind: "stop", host: restarted }, () => host.stop(), whileOff);
    await host.start();
  };
  if (restarted !== copy.host) return restart(() => deploy(copy, version, world));
  await deploy(copy, version, world, () => sleep(afterMs).then(() => restart()));
}

/** Stops the old backend as soon as the deploy reports success. */
async function deploy(
  copy: Copy,
  version: Version,
  { cluster, apps }: World,
  afterEdit?: () => Promise<void>,
): Promise<void> {
  const isSite = APPS[copy.app].source === "site";
  const use = (backend: Backend): void => {
    copy.backends[0] = backend;
    if (isSite) apps.writeSites(copy.host);
  };
  const old = copy.backends[0]!;
  const next = await apps.startBackend(copy, version);
  apps.recordPlacement(copy.app);
  use(next);
  await afterEdit?.();
  const path = `/v1/apps/${copy.app}/deploy?timeout=${version === "broken" ? "3s" : "60s"}`;
  const body = isSite ? {} : { to: next.address, check: CHECK_PATH };
  const { text } = await cluster.host(copy.host).api.request("POST", path, body);
  const { result } = JSON.parse(text.trim().split("\n").at(-1)!) as {
    result?: { machines: string[] };
  };
  if ((result === undefined) !== (version === "broken"))
    throw new Error(`the deploy of a ${version} version of ${copy.app} responded with ${text}`);
  if (result === undefined) return use(old);
  copy.machineId = result.machines[0]!;
  old.stop();
  apps.recordPlacement(copy.app);
}

/** Restarts a backend as soon as its drain has finished. */
async function drain(copy: Copy, { cluster, apps }: World): Promise<void> {
  const host = cluster.host(copy.host);
  const backend = copy.backends[0]!;
  const machine = await findMachine(host, backend);
  if (machine === undefined) throw new Error(`${host.name} has not published ${backend.address}`);
  const path = `/v1/machines/${encodeURIComponent(machine.id)}`;
  apps.recordPlacement(copy.app, backend);
  await host.api.expectOk("POST", `${path}/drain`);
  backend.stop();
  await sleep(RESTART_MS);
  await backend.start();
  await host.api.expectOk("POST", `${path}/uncordon`);
  apps.recordPlacement(copy.app);
}

async function crashBackend(copy: Copy, durationMs: number, world: World): Promise<void> {
  const { app, host } = copy;
  const backend = copy.backends[0]!;
  world.apps.recordPlacement(app, backend);
  await world.journal.fault(
    { kind: "crash-backend", host, app },
    () => backend.stop(),
    () => sleep(durationMs).then(() => backend.start()),
  );
  world.apps.recordPlacement(app);
}

/** Changes or removes the rule in every copy that has it, so that these hosts write concurrently. */
async function replaceRule({ app }: Copy, rule: Rule | null, { apps }: World): Promise<void> {
  apps.recordRule(app, rule);
  for (const copy of apps.copiesOf(app).filter((one) => one.rule !== null)) {
    copy.rule = rule;
    apps.writeSites(copy.host);
  }
  await sleep(EDIT_MS);
}

async function slowDown(backend: Backend): Promise<void> {
  backend.delayMs = SLOW_DOWN.delayMs;
  await sleep(SLOW_DOWN.durationMs);
  backend.delayMs = 0;
}

/** Copies a site to another host, and waits until its backend there is healthy. */
async function duplicate(copy: Copy, to: HostName, { cluster, apps }: World): Promise<void> {
  const added = apps.addCopy(copy.app, to, copy.rule);
  added.revision = copy.revision;
  added.backends.push(await apps.startBackend(added));
  apps.writeSites(to);
  await waitUntilHealthy(cluster.host(to), added.backends[0]!);
  await sleep(EDIT_MS);
}

/** The backends keep running, because a published definition may still need them. */
function remove(copy: Copy, { apps }: World): void {
  apps.removeCopy(copy);
  apps.recordPlacement(copy.app);
  if (apps.copiesOf(copy.app).length > 0) return;
  apps.recordOwner(hostnameOf(copy.app), WILDCARD.app, copy.app);
  if (copy.hasAlias) apps.recordOwner(ALIAS.hostname, WILDCARD.app, copy.app);
}

async function waitUntilHealthy(host: Host, backend: Backend): Promise<void> {
  await until(`${host.name} has a healthy machine at ${backend.address}`, async () => {
    const machine = await findMachine(host, backend);
    return machine?.checks.every(({ status }) => status === "passing") === true;
  });
}

interface Machine {
  readonly id: string;
  readonly services: readonly { readonly address: string }[];
  readonly checks: readonly { readonly status: string }[];
}

/** Every backend has another port, so its address identifies its machine. */
async function findMachine(host: Host, backend: Backend): Promise<Machine | undefined> {
  const text = await host.api.expectOk("GET", `/v1/machines?app=${backend.identity.app}`);
  const { machines } = JSON.parse(text) as { machines: Machine[] };
  return machines.find(({ services }) => services[0]?.address === backend.address);
}

/** Time in which an edit normally reaches the edges. */
const EDIT_MS = 1_000;
const CONFLICT_OUTAGE_MS = 6_000;
const RESTART_MS = 500;
const SLOW_DOWN = { delayMs: 400, durationMs: 5_000 };
