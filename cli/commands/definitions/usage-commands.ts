/** Defines the command that prints usage totals. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addUsageCommand(patina: Command): void {
  addApiGroup(patina, "usage", "print each app's requests and bytes on an edge, or on all edges")
    .argument("[app]", "print only this app's totals")
    .option("--left-since <time>", "do not fail for an edge that left the cluster before this time")
    .action(async (app: string | undefined, _options, command: Command) =>
      (await import("../monitor/usage.ts")).showUsage(app, command.optsWithGlobals()),
    );
}
