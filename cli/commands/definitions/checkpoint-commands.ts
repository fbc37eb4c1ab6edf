/** Defines the backup and recovery commands. `backup` and `restore` accept Corrosion's flags. */
import { Option, type Command } from "commander";
import { clusterId } from "./corrosion-commands.ts";
import { wholeNumber } from "./patina-commands.ts";

export function addCheckpointCommands(patina: Command): void {
  patina
    .command("backup")
    .description("back up the database, even while the replica is running")
    .argument(
      "[target]",
      "a new file, a directory or s3://bucket/prefix (default: checkpoints.target)",
    )
    .option(
      "--plain",
      "write a plain SQLite file instead of a compressed checkpoint (implied by *.db and *.sqlite)",
    )
    .action(async (target: string | undefined, _options, command: Command) =>
      (await import("../recovery/backup.ts")).backup(target, command.optsWithGlobals()),
    );
  patina
    .command("restore")
    .description("replace the database with a backup, even while the replica is running")
    .argument("[source]", `a plain SQLite file, ${SOURCE}`)
    .option("--self-actor-id", "keep the actor ID of the database being replaced")
    .option("--actor-id <uuid>", "use this actor ID (default: generate a new one)")
    .option("--other-cluster", "accept a backup that has a different cluster ID")
    .option("--yes", "do not ask for confirmation")
    .action(async (source: string | undefined, _options, command: Command) =>
      (await import("../recovery/backup.ts")).restore(source, command.optsWithGlobals()),
    );
  addRebuildCommands(patina);
  addCollectCommands(patina);
  const checkpoints = patina
    .command("checkpoints")
    .description("list and verify checkpoints (compressed backups)");
  checkpoints
    .command("list")
    .description("list checkpoints (backups), newest first")
    .argument("[target]", "a directory or s3://bucket/prefix (default: checkpoints.target)")
    .option("--json", "print the manifests as JSON")
    .action(async (target: string | undefined, _options, command: Command) =>
      (await import("../recovery/checkpoints.ts")).list(target, command.optsWithGlobals()),
    );
  checkpoints
    .command("verify")
    .description("read a checkpoint (backup) and verify its checksums")
    .argument("[source]", SOURCE)
    .option("--all", "verify every checkpoint in the location")
    .action(async (source: string | undefined, _options, command: Command) =>
      (await import("../recovery/checkpoints.ts")).verify(source, command.optsWithGlobals()),
    );
}

function addRebuildCommands(patina: Command): void {
  const rebuild = patina
    .command("rebuild")
    .description("restart this host with an empty database and a new cluster ID");
  rebuild
    .argument("<generation>", "the new cluster ID, from 0 to 65535", clusterId)
    .option(
      "--from <file>",
      "publish the machines in this JSON file afterwards (see patina publish)",
    )
    .option(
      "--per-second <number>",
      "maximum number of machines to publish per second",
      wholeNumber,
      20,
    )
    .option("--token <token>", "bearer token for the replica's API")
    .option("--yes", "do not ask for confirmation")
    .action(async (generation: number, _options, command: Command) =>
      (await import("../recovery/rebuild.ts")).rebuild(generation, command.optsWithGlobals()),
    );
  rebuild
    .command("finish")
    .description(
      "after patina rebuild, declare that this host has republished all of its machines, so" +
        " that edges stop waiting for it",
    )
    .option("--yes", "do not ask for confirmation")
    .action(async (_options, command: Command) =>
      (await import("../recovery/rebuild.ts")).finish(command.optsWithGlobals()),
    );
  rebuild
    .command("republish")
    .description(
      "publish the grants, certificates and check definitions that patina rebuild has saved",
    )
    .argument("<file>", "the file that patina rebuild has written")
    .action(async (file: string, _options, command: Command) =>
      (await import("../recovery/rebuild.ts")).republish(file, command.optsWithGlobals()),
    );
}

function addCollectCommands(patina: Command): void {
  const collect = patina
    .command("collect")
    .description(
      "purge old tombstones (deleted rows), automatically or by moving to a new cluster ID",
    );
  collect
    .command("enable")
    .description(
      "turn on automatic collection for the whole cluster, which rules out a rollback to 0.1",
    )
    .option("--yes", "do not ask for confirmation")
    .action(async (_options, command: Command) =>
      (await import("../recovery/collection-status.ts")).enable(command.optsWithGlobals()),
    );
  collect
    .command("removed")
    .description("list the rows that repairs and audits have removed here, or publish them again")
    .argument("[keys...]", "select these apps, hostnames, machines or other keys (default: all)")
    .option("--table <name>", "select only this table's rows")
    .addOption(new Option("--publish", "publish the selected rows again").conflicts("clear"))
    .option("--clear", "delete the saved copies of the selected rows")
    .addOption(
      new Option("--json", "print the rows with their values").conflicts(["publish", "clear"]),
    )
    .addOption(
      new Option("--import <file>", "add the rows that --json printed on another host").conflicts([
        "table",
        "publish",
        "clear",
        "json",
      ]),
    )
    .option("--yes", "do not ask for confirmation")
    .action(async (keys: string[], _options, command: Command) =>
      (await import("../recovery/removed-rows.ts")).removed(keys, command.optsWithGlobals()),
    );
  collect
    .command("draw")
    .description(
      "manual step 1, on one host: write the list of deleted rows to purge to a file" + REPLACED,
    )
    .argument("<file>", "the collection file to create")
    .option(
      "--older-than <hours>",
      "include only rows deleted more than this many hours ago",
      wholeNumber,
      24,
    )
    .option("--generation <id>", "the new cluster ID (default: the current ID plus 1)", clusterId)
    .action(async (file: string, _options, command: Command) =>
      (await import("../recovery/collect.ts")).draw(file, command.optsWithGlobals()),
    );
  collect
    .command("run")
    .description(
      "manual step 2, on all hosts at once: purge the listed rows and switch to the new cluster ID" +
        REPLACED,
    )
    .argument("<file>", "the file created by patina collect draw")
    .option("--yes", "do not ask for confirmation")
    .action(async (file: string, _options, command: Command) =>
      (await import("../recovery/collect.ts")).run(file, command.optsWithGlobals()),
    );
}

const REPLACED = "; automatic collection (patina collect enable) replaces this command";
const SOURCE =
  "a checkpoint file, or a directory or s3://bucket/prefix whose newest checkpoint is used" +
  " (default: checkpoints.target)";
