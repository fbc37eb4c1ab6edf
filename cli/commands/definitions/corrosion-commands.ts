/** Defines the commands that Patina shares with Corrosion, using the same names and flags. */
import { InvalidArgumentError, type Command } from "commander";
import { wholeNumber } from "./patina-commands.ts";
import type { GlobalOptions } from "../client/targets.ts";

export function addCorrosionCommands(patina: Command): void {
  addStatementCommands(patina);
  addDatabaseCommands(patina);
  addClusterCommands(patina);
  addRepairCommands(patina);
  addInsightCommands(patina);
}

function addStatementCommands(patina: Command): void {
  patina
    .command("query")
    .description("run a read-only SQL query on a replica")
    .argument("<sql>", "one SQL statement")
    .option("--token <token>", "bearer token for the replica's API")
    .option("--json", "print the column names and rows as one JSON object")
    .option("--columns", "print the column names before the rows")
    .option("--timer", "print the execution time")
    .option("--timeout <seconds>", "cancel the query after this many seconds", wholeNumber)
    .option("--param <value>", "value of a ? placeholder (repeat for each placeholder)", collect)
    .action(async (sql: string, _options, command: Command) => {
      const { query } = await import("../database/query.ts");
      const { apiTarget } = await import("../client/targets.ts");
      const options = command.optsWithGlobals();
      await query(sql, { ...options, ...apiTarget(options) });
    });
  patina
    .command("exec")
    .description("run a SQL statement that modifies the database")
    .argument("<sql>", "one SQL statement")
    .option("--token <token>", "bearer token for the replica's API")
    .option("--timer", "print the execution time")
    .option("--timeout <seconds>", "roll back the transaction after this many seconds", wholeNumber)
    .option("--param <value>", "value of a ? placeholder (repeat for each placeholder)", collect)
    .action(async (sql: string, _options, command: Command) => {
      const { exec } = await import("../database/query.ts");
      const { apiTarget } = await import("../client/targets.ts");
      const options = command.optsWithGlobals();
      await exec(sql, { ...options, ...apiTarget(options) });
    });
}

function addDatabaseCommands(patina: Command): void {
  patina
    .command("reload")
    .description("apply changes to the config file and the schema files")
    .option("--strict", "fail if a changed key needs a restart")
    .action(async (_options, command: Command) =>
      (await import("../run/reload.ts")).reload(command.optsWithGlobals<GlobalOptions>()),
    );
  patina
    .command("reload-dicts")
    .description("reload the compression dictionaries")
    .action(adminAction("ReloadDicts"));
}

function addClusterCommands(patina: Command): void {
  const cluster = patina.command("cluster").description("inspect and change cluster membership");
  cluster
    .command("rejoin")
    .description("announce this replica to the cluster again, as if it had restarted")
    .action(adminAction({ Cluster: "Rejoin" }));
  cluster
    .command("members")
    .description("list active members with their addresses and round-trip times")
    .option("--json", "print one JSON array instead of one object per member")
    .action(listAction({ Cluster: "Members" }));
  cluster
    .command("membership-states")
    .description("list every known cluster member and whether it is alive, suspected or down")
    .option("--json", "print one JSON array instead of one object per member")
    .action(listAction({ Cluster: "MembershipStates" }));
  cluster
    .command("set-id")
    .description("move this replica to another cluster ID (persists across restarts)")
    .argument("<id>", "the new cluster ID, from 0 to 65535", clusterId)
    .option("--yes", "do not ask for confirmation")
    .action(async (id: number, options: { yes?: boolean }, command: Command) => {
      const plan = `this removes the replica from its cluster; it will replicate only with hosts that have cluster ID ${id}`;
      await (await import("../../terminal/confirm.ts")).confirm(plan, options);
      await send({ Cluster: { SetId: id } }, command);
    });
}

function addRepairCommands(patina: Command): void {
  const sync = patina.command("sync").description("inspect and repair replication state");
  sync
    .command("generate")
    .description(
      "print which transactions this replica has, lacks or has partly received from each" +
        " replica",
    )
    .option("--json", "print the result as JSON (the default)")
    .action(adminAction({ Sync: "Generate" }));
  sync
    .command("check-bookie-consistency")
    .description(
      "check that the record of received transactions, in memory and on disk, matches the" +
        " database rows",
    )
    .action(adminAction({ Sync: "CheckBookieConsistency" }));
  sync
    .command("accept-loss")
    .description(
      "stop waiting for data that this replica lacks, and treat its database as complete",
    )
    .option("--yes", "do not ask for confirmation")
    .action(async (options: { yes?: boolean }, command: Command) => {
      const plan =
        "this treats the rows that the replica lacks as lost; an edge becomes ready without their routes";
      await (await import("../../terminal/confirm.ts")).confirm(plan, options);
      await send({ Sync: "AcceptLoss" }, command);
    });
  sync
    .command("reconcile-gaps")
    .description("repair the record of received transactions, using the database rows")
    .action(adminAction({ Sync: "ReconcileGaps" }));
  sync
    .command("process-buffered-changes")
    .description("apply a transaction that has arrived completely but is still buffered")
    .argument("<actor-id>", "an actor ID (UUID), as listed by patina sync generate", actorId)
    .argument("<version>", "a version number of that actor", wholeNumber)
    .option(
      "--chunk-size <number>",
      "ignored; accepted for compatibility with Corrosion",
      wholeNumber,
    )
    .action(
      async (
        actor_id: string,
        version: number,
        options: { chunkSize?: number },
        command: Command,
      ) => {
        const inner = { actor_id, version, chunk_size: options.chunkSize ?? 0 };
        await send({ Sync: { ProcessBufferedChanges: inner } }, command);
      },
    );
}

function addInsightCommands(patina: Command): void {
  const actor = patina
    .command("actor")
    .description("create or inspect an actor (a replica's identity as a writer)");
  actor
    .command("init")
    .description(
      "print this replica's actor ID (its unique ID), creating the database if necessary",
    )
    .action(async (_options, command: Command) =>
      (await import("../cluster/actor.ts")).init(command.optsWithGlobals<GlobalOptions>()),
    );
  actor
    .command("version")
    .description(
      "show whether this replica has one transaction (version) of a given replica (actor)",
    )
    .argument("<actor-id>", "an actor ID (UUID), as listed by patina sync generate", actorId)
    .argument("<version>", "a version number of that actor", wholeNumber)
    .action(async (actor_id: string, version: number, _options, command: Command) =>
      send({ Actor: { Version: { actor_id, version } } }, command),
    );
  const subs = patina.command("subs").description("inspect active query subscriptions");
  subs
    .command("list")
    .description("list subscriptions with their ID, hash and SQL")
    .option("--json", "print the result as JSON (the default)")
    .action(adminAction({ Subs: "List" }));
  subs
    .command("info")
    .description("show the details of one subscription")
    .option("--hash <hash>", "select the subscription by the hash of its query")
    .option("--id <uuid>", "select the subscription by its ID")
    .action(async (options: { hash?: string; id?: string }, command: Command) =>
      send({ Subs: { Info: { hash: options.hash ?? null, id: options.id ?? null } } }, command),
    );
  patina
    .command("plumtree")
    .description("inspect the tree along which changes are broadcast (Plumtree)")
    .command("stats")
    .description("show which peers are sent changes (eager) and which only announcements (lazy)")
    .option("--json", "print the result as JSON (the default)")
    .action(adminAction({ Plumtree: "Stats" }));
  const log = patina.command("log").description("change the log level of a running replica");
  log
    .command("set")
    .description("set the log level until the next restart")
    .argument("<filter>", "error, warn, info, debug or trace")
    .action(async (filter: string, _options, command: Command) =>
      send({ Log: { Set: { filter } } }, command),
    );
  log
    .command("reset")
    .description("restore the log level from the config file")
    .action(adminAction({ Log: "Reset" }));
}

function collect(value: string, before: readonly string[] = []): string[] {
  return [...before, value];
}

/** Parses a flag or argument as a cluster ID, from 0 to 65535. */
export function clusterId(text: string): number {
  const id = wholeNumber(text);
  if (id <= 0xffff) return id;
  throw new InvalidArgumentError("Expected a number from 0 to 65535.");
}

/** Parses a flag or argument as an actor ID (a UUID). */
export function actorId(text: string): string {
  if (/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text)) return text.toLowerCase();
  throw new InvalidArgumentError("Expected a UUID. Run `patina sync generate` to list actor IDs.");
}

/** Returns a command action that sends a fixed request to the admin socket. */
function adminAction(request: unknown): (options: unknown, command: Command) => Promise<void> {
  return (_options, command) => send(request, command);
}

/** Like `adminAction`, for a request that has one reply per item. `--json` joins the replies. */
function listAction(
  request: unknown,
): (options: { json?: boolean }, command: Command) => Promise<void> {
  return async ({ json }, command) => {
    if (json !== true) return send(request, command);
    const { printAdminList } = await import("../admin.ts");
    await printAdminList(request, command.optsWithGlobals<GlobalOptions>());
  };
}

async function send(request: unknown, command: Command): Promise<void> {
  const { printAdminReplies } = await import("../admin.ts");
  await printAdminReplies(request, command.optsWithGlobals<GlobalOptions>());
}
