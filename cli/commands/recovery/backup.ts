/**
 * `patina backup` and `patina restore`. A backup is a copy of the database without the identity of
 * the replica that owns it.
 */
import { closeSync, existsSync, openSync, readSync, rmSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { errorText } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import {
  backupDatabase,
  hasStartedCollection,
  isTakeover,
  lastClusterIdAt,
  restoreDatabase,
  storedClusterId,
  type RestoreIdentity,
} from "#replica/database/backup.ts";
import { isJoining } from "#replica/database/join-files.ts";
import { enableCorrosionDialect } from "#replica/database/sql-dialect.ts";
import { replacedPath, stagedPath } from "#replica/database/database-files.ts";
import { dropSubscriptions } from "#replica/database/staged-database.ts";
import { adminError } from "#replica/admin/errors.ts";
import { asFolder } from "#replica/checkpoints/checkpoint-target.ts";
import {
  chooseCheckpoint,
  isStoreUrl,
  manifestOf,
  openTarget,
  locationText,
  assertSameCluster,
  restoreCheckpoint,
  sweepScratch,
  takeCheckpoint,
} from "#replica/checkpoints/checkpoints.ts";
import type { ActorId } from "#replica/types.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print, remark } from "../../terminal/output.ts";
import { sizeText, withProgress } from "../../terminal/progress.ts";
import { sqlDeadlinePath } from "#scripts/setup/paths.js";
import { switchOver } from "../client/switchover.ts";
import {
  checkpointsTarget,
  clusterIdTarget,
  databaseTarget,
  subscriptionsFolder,
  type GlobalOptions,
} from "../client/targets.ts";
import { runningOn } from "../run/upgrade.ts";
import { SERVICE_TABLES } from "#proxy/control/services.ts";

type RestoreOptions = GlobalOptions & {
  readonly selfActorId?: boolean;
  readonly actorId?: string;
  readonly otherCluster?: boolean;
  readonly yes?: boolean;
};

/** Writes a checkpoint or a plain SQLite copy of the database. The replica may be running. */
export async function backup(
  text: string | undefined,
  options: GlobalOptions & { readonly plain?: boolean },
): Promise<void> {
  enableCorrosionDialect(sqlDeadlinePath());
  const source = databaseTarget(options);
  const { place, config } = checkpointsTarget(text, options);
  if (isJoining(source)) {
    remark(
      "this host started empty and has not caught up, so its backup may lack the cluster's data;" +
        " back up another host too",
    );
  }
  if (options.plain === true || isDatabaseName(place)) {
    if (text === undefined && !isDatabaseName(place))
      throw usageError("--plain needs the name of a new file");
    if (isStoreUrl(place)) throw usageError("--plain cannot write to S3; specify a file");
    const target = resolve(place);
    if (existsSync(dirname(target))) await sweepScratch(target);
    const serviceTables = SERVICE_TABLES.map(({ name }) => name);
    const bytes = await withProgress(async (progress) =>
      backupDatabase({ source, target, serviceTables, progress }),
    );
    print(`wrote the backup ${place}: ${bytes} bytes, from ${source}`);
    if (hasStartedCollection(target)) {
      print("this database collects tombstones; do not restore it with Corrosion or Patina 0.1");
    }
    return;
  }
  const clusterId = clusterIdTarget(options) ?? 0;
  const target = text ?? asFolder(place);
  const taken = await withProgress((progress) =>
    takeCheckpoint({ source, target, clusterId, config, isManual: true, progress }),
  );
  const { database } = taken.manifest;
  print(
    `wrote the backup ${taken.text}: ${taken.bytes} bytes, from ${source}` +
      ` (${sizeText(database.bytes)})`,
  );
}

/**
 * Returns true for a file name with a SQLite extension. Such a name implies `--plain`, which is
 * also the format that `corrosion backup` writes.
 */
function isDatabaseName(place: string): boolean {
  return !isStoreUrl(place) && /\.(?:db|sqlite3?)$/i.test(place);
}

/**
 * Replaces the database with a backup. If a replica is running, the backup is staged next to the
 * database, and a new process opens it and takes over.
 */
export async function restore(text: string | undefined, options: RestoreOptions): Promise<void> {
  enableCorrosionDialect(sqlDeadlinePath());
  const insteadOf = databaseTarget(options);
  const identity = identityFrom(options);
  const { place: source } = checkpointsTarget(text, options);
  const restoreTo = async (target: string): Promise<Restored> => {
    const plan = { target, insteadOf, identity };
    return isPlain(source)
      ? await restorePlain({ ...plan, path: resolve(source) }, options)
      : await restorePacked({ ...plan, source: text }, options);
  };
  let restored: Restored;
  if (runningOn(insteadOf, options) !== null) {
    const stage = (): Promise<Restored> => restoreTo(stagedPath(insteadOf));
    restored = await switchOver(insteadOf, options, { stage });
  } else {
    restored = await restoreTo(insteadOf);
    dropSubscriptions(subscriptionsFolder(options));
    // The saved routing table was built from the replaced database. If it stayed, the edge would
    // route by it until it had caught up.
    rmSync(tableFileOf(databaseTarget({ ...options, global: false })), { force: true });
  }
  const { from, actorId, isTakenOver = false } = restored;
  if (isTakenOver) {
    return print(
      `${insteadOf}: converted from Corrosion as actor ${actorId} (the ID under which this` +
        " replica writes)",
    );
  }
  print(
    `${insteadOf}: restored from ${from} as actor ${actorId} (the ID under which this` +
      " replica writes)",
  );
  if (identity.kind === "new") return;
  remark(
    "the restored replica reuses an existing ID (actor ID), and the backup lacks any changes" +
      " written under that ID after the backup was taken; start this replica where it can reach" +
      " peers that have those changes, or restore without an actor ID",
  );
}

interface RestorePlan {
  /** Path to which the restored database is written. */
  readonly target: string;
  /** Path of the database that is being replaced. */
  readonly insteadOf: string;
  readonly identity: RestoreIdentity;
}

interface Restored {
  readonly from: string;
  readonly actorId: ActorId;
  /** True if a Corrosion database was converted to Patina's format in place. Default: false. */
  readonly isTakenOver?: boolean;
}

async function restorePlain(
  plan: RestorePlan & { readonly path: string },
  options: RestoreOptions,
): Promise<Restored> {
  const { path, ...rest } = plan;
  const own = ownClusterId(plan.insteadOf, options);
  const of = lastClusterIdAt(path);
  if (own !== null && of !== null) {
    assertSameCluster({ text: path, manifest: { clusterId: of } }, own);
  }
  const isTakenOver = isTakeover({ source: path, target: plan.insteadOf });
  if (isTakenOver) {
    const text =
      `this converts ${path} to Patina's format, which Corrosion cannot open; to return to` +
      " Corrosion later, export the database with `patina backup FILE.db`";
    await confirm(text, options);
  } else await confirmRestore(`${path} (a plain SQLite file)`, plan.insteadOf, options);
  const source = { kind: "file", path } as const;
  const actorId = await withProgress((progress) => restoreDatabase({ ...rest, source, progress }));
  return { from: path, actorId, isTakenOver };
}

async function restorePacked(
  plan: RestorePlan & { readonly source: string | undefined },
  options: RestoreOptions,
): Promise<Restored> {
  const { target, insteadOf, identity } = plan;
  const { place: asked, config } = checkpointsTarget(plan.source, options);
  const place = await openTarget(asked, config);
  try {
    const clusterId = ownClusterId(insteadOf, options);
    const name = await chooseCheckpoint(place, clusterId);
    const from = locationText(place.target, name);
    const accept = (manifest: Awaited<ReturnType<typeof manifestOf>>): void => {
      if (clusterId !== null) assertSameCluster({ text: from, manifest }, clusterId);
    };
    const manifest = await manifestOf(place.target, name);
    accept(manifest);
    const what = `${from} (taken at ${manifest.taken} from actor ${manifest.actor ?? "unknown"})`;
    await confirmRestore(what, insteadOf, options);
    const named = { target: place.target, name };
    const actorId = await withProgress((progress) =>
      restoreCheckpoint({ place: named, target, insteadOf, identity, accept, progress }),
    );
    return { from, actorId };
  } finally {
    place.target.close();
  }
}

/** Returns the cluster ID that the backup must have, or null if any cluster is accepted. */
function ownClusterId(insteadOf: string, options: RestoreOptions): number | null {
  if (options.otherCluster === true) return null;
  return storedClusterId(insteadOf) ?? clusterIdTarget(options);
}

/** Asks for confirmation, unless there is no existing database to overwrite. */
async function confirmRestore(
  what: string,
  target: string,
  options: RestoreOptions,
): Promise<void> {
  if (!existsSync(target)) return;
  const plan =
    `this replaces the database ${target} with ${what}; the old database will be kept` +
    ` as ${replacedPath(target)}, stored subscriptions will be removed, and subscribers will` +
    " have to resubscribe";
  await confirm(plan, options);
}

/**
 * Returns true if `source` is an uncompressed SQLite file. Throws `BACKUP_SOURCE` if it cannot be
 * read.
 */
function isPlain(source: string): boolean {
  if (isStoreUrl(source)) return false;
  const start = Buffer.alloc(SQLITE_START.length);
  try {
    const file = openSync(source, "r");
    try {
      readSync(file, start);
    } finally {
      closeSync(file);
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EISDIR") return false;
    throw adminError("BACKUP_SOURCE", `${source}: ${errorText(error)}`, error);
  }
  return start.toString("latin1") === SQLITE_START;
}

function identityFrom(options: { selfActorId?: boolean; actorId?: string }): RestoreIdentity {
  const { selfActorId, actorId } = options;
  if (actorId === undefined) return { kind: selfActorId === true ? "self" : "new" };
  if (selfActorId === true) {
    throw usageError("--self-actor-id and --actor-id cannot be used together");
  }
  const text = actorId.toLowerCase();
  if (/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(text)) {
    return { kind: "given", actorId: text };
  }
  throw usageError(`--actor-id ${actorId}: not a UUID`);
}

const SQLITE_START = "SQLite format 3\0";
