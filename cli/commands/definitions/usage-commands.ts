/** Defines the command that prints usage totals. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addUsageCommand(patina: Command): void {
  addApiGroup(patina, "usage", "print the requests and bytes that an edge has served for each app")
    .argument("[app]", "print only this app's totals")
    .action(async (app: string | undefined, _options, command: Command) =>
      (await import("../monitor/usage.ts")).showUsage(app, command.optsWithGlobals()),
    );
}
