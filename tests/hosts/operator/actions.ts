/** The operator's actions. Each runs while all hosts receive writes, and ends with all hosts running. */
import { execFileSync } from "node:child_process";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { copyDisk, restoreDisk, wipeDisk } from "./disks.ts";
import { ORDERS, type Fleet } from "./fleet.ts";
import type { Host } from "./host.ts";
import { loseSource, reinstall, rollbackEarly, rollbackTwo } from "./recovery-actions.ts";

export const ACTIONS = {
  rollback,
  clone,
  wipe,
  rename,
  join: joinStandalone,
  schema,
  fill,
  kill,
  grow,
  reinstall,
  "rollback-two": rollbackTwo,
  "rollback-early": rollbackEarly,
  "lose-source": loseSource,
};

export type ActionName = keyof typeof ACTIONS;

/** Gives every host the schema that all rows fit, as the operator does after the report. */
export async function finishRollout(fleet: Fleet): Promise<void> {
  if (fleet.rolloutWriter === null) return;
  fleet.trace("# all hosts get the writer's schema");
  for (const host of fleet.hosts) await applySchema(fleet, host, ORDERS);
  fleet.rolloutWriter = null;
}

/** Copies a host's disk, lets the host run on, and then rolls it back to the copy. */
async function rollback(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  const position = await copyDisk(fleet, host);
  await fleet.run(0.2, 1.5);
  await host.stop("SIGKILL");
  await restoreDisk(fleet, host, position);
  await host.start();
}

/** Starts a copy of a host's disk at another address, while the original keeps running. */
async function clone(fleet: Fleet): Promise<void> {
  const original = fleet.pickHost();
  const copy = await fleet.addHost();
  await copyDisk(fleet, original, copy.dataFolder);
  Object.assign(copy, {
    hostname: original.hostname,
    node: original.node,
    schema: original.schema,
  });
  copy.boots = original.boots + fleet.prng.below(2);
  fleet.trace(`# ${copy.id} starts as a clone of ${original.id}, in boot ${copy.boots}`);
  await copy.start();
  // A clone that has found its original has chosen another name.
  copy.node = readFileSync(join(copy.dataFolder, "patina.node-name"), "utf8").trim();
}

/** Reinstalls a host under its first name. The first host has no bootstrap addresses. */
async function wipe(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  await wipeDisk(fleet, host);
  await host.start();
}

/** Adds an empty host, which joins from a snapshot. It is sometimes killed at a step of that. */
async function grow(fleet: Fleet): Promise<void> {
  const host = await fleet.addMember();
  const event = fleet.prng.pick([
    null,
    "snapshot-started",
    "snapshot-received",
    "snapshot-installed",
  ]);
  fleet.trace(`# ${host.id} starts empty`);
  await host.start();
  if (!event) return;
  // A host that meets no source in time uses ordinary sync, and never logs the event.
  const hasLogged = (name: string): boolean => host.countLogged(name) > 0;
  await fleet.waitFor(async () =>
    [event, "snapshot-abandoned", "sync-finished"].some(hasLogged)
      ? []
      : [`${host.id} has not joined`],
  );
  await fleet.run(0, 0.2);
  await host.stop("SIGKILL");
  fleet.trace(`# ${host.id} is killed after ${event}`);
  await host.start();
}

/** Gives a computer a new name, as when its container is recreated. It must still own its objects. */
async function rename(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  await host.stop("SIGTERM");
  host.hostname += "-renamed";
  fleet.trace(`# ${host.id} is renamed`);
  await host.start();
}

/** Runs a standalone host until it collects tombstones, sometimes with a power failure, and joins it. */
async function joinStandalone(fleet: Fleet): Promise<void> {
  const host = await fleet.addMember();
  const { bootstrap } = host;
  host.bootstrap = null;
  fleet.trace(`# ${host.id} starts standalone`);
  await host.start();
  if (fleet.prng.below(3) === 0) {
    await fleet.run(0.3, 0.8);
    await host.stop("SIGKILL");
    host.boots += 1;
    fleet.trace(`# ${host.id} has a power failure`);
    await host.start();
    const writer = fleet.writerOf(host);
    await writer.pause();
    await fleet.waitFor(async () =>
      (await writer.writeOnce()) ? [] : [`${host.id} accepts no write`],
    );
    writer.resume();
  }
  await fleet.run(0.4, 1.5);
  await host.stop("SIGTERM");
  host.bootstrap = bootstrap;
  fleet.trace(`# ${host.id} joins`);
  await host.start();
}

/** Adds a table on one host, and then on the others with an index that some of its rows do not fit. */
async function schema(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  fleet.rolloutWriter = host;
  fleet.trace(`# ${host.id} gets a new table`);
  await applySchema(fleet, host, ORDERS);
  fleet.writerOf(host).writesOrders = true;
  await fleet.run(0.3, 0.8);
  for (const other of fleet.hosts.filter((one) => one !== host)) {
    fleet.trace(`# ${other.id} gets the table with an index`);
    await applySchema(fleet, other, ORDERS + INDEX);
  }
}

/** Limits the size of the host's files, so that all writes fail, or those after the next few. */
async function fill(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  const { pid } = host;
  const wal = statSync(join(host.dataFolder, "patina.db-wal")).size;
  const bytes = fleet.prng.below(2) * (wal + 50_000);
  const limit = (size: number | string) =>
    execFileSync("prlimit", [`--pid=${pid}`, `--fsize=${size}:`]);
  fleet.trace(`# the files of ${host.id} are limited to ${bytes} bytes`);
  limit(bytes);
  await fleet.run(0.3, 1.6);
  if (host.pid === pid) limit("unlimited");
  fleet.trace(`# ${host.id} has free space again`);
}

/** Kills a host in the middle of an audit, as the auditor or as its peer. */
async function kill(fleet: Fleet): Promise<void> {
  const host = fleet.pickHost();
  const step =
    fleet.prng.pick(["nextAuditRequest", "settleAudit", "endAudit", "answerAudit"] as const) ??
    "endAudit";
  await host.request({ kind: "killAt", step });
  await fleet.waitForAudit(() => !host.isUp);
  fleet.trace(`# ${host.id} is killed ${host.isUp ? "outside an audit" : `in the step ${step}`}`);
  await host.stop("SIGKILL");
  await fleet.run(0, 1.2);
  await host.start();
}

async function applySchema(fleet: Fleet, host: Host, text: string): Promise<void> {
  host.schema = text;
  host.writeFiles();
  await fleet.waitFor(async () => (host.isUp ? [] : [`${host.id} is not running`]));
  await host.request({ kind: "reloadSchema" });
}

const INDEX = "CREATE INDEX orders_item ON orders (json_extract(doc, '$.item'));\n";
