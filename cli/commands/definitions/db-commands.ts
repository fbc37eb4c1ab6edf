/** Defines `patina db`, whose subcommands work whether or not the replica is running. */
import type { Command } from "commander";
import { wholeNumber } from "./patina-commands.ts";
import type { GlobalOptions } from "../client/targets.ts";

export function addDbCommands(patina: Command): void {
  const db = patina.command("db").description("lock the database file or export sample changes");
  db.command("lock")
    .description("block writes to the database while a shell command runs")
    .argument("<command>", "the shell command, quoted as one argument")
    .action(async (line: string, _options, command: Command) => {
      const { lock } = await import("../database/database.ts");
      await lock(line, command.optsWithGlobals<GlobalOptions>());
    });
  db.command("sample-changes")
    .description("export recent changes as files for training a compression dictionary")
    .requiredOption("--out <dir>", "output directory (created if necessary)")
    .option(
      "--limit <number>",
      "maximum number of versions to export, newest first",
      wholeNumber,
      5_000,
    )
    .action(async (_options, command: Command) => {
      const { sampleChanges } = await import("../database/database.ts");
      sampleChanges(command.optsWithGlobals());
    });
}
