/** Defines the commands that manage the platform's block list. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addBlockListCommands(patina: Command): void {
  const load = () => import("../apps/blocklist.ts");
  const group = addApiGroup(patina, "blocklist", "manage the IP ranges that every edge rejects");
  group
    .command("list", { isDefault: true })
    .description("list the blocked ranges")
    .argument("[address]", "list only the ranges that contain this IP address")
    .action(async (address: string | undefined, _options, command: Command) =>
      (await load()).list(address, command.optsWithGlobals()),
    );
  const addChange = (verb: string, description: string): Command =>
    group
      .command(verb)
      .description(description)
      .option("--take-over", "make this host the owner of the list");
  addChange("add", "block addresses or CIDR ranges")
    .argument("<ranges...>", "the addresses or ranges")
    .action(async (ranges: string[], _options, command: Command) =>
      (await load()).add(ranges, command.optsWithGlobals()),
    );
  addChange("rm", "remove entries from the list")
    .argument("<ranges...>", "the addresses or ranges")
    .action(async (ranges: string[], _options, command: Command) =>
      (await load()).remove(ranges, command.optsWithGlobals()),
    );
  addChange("import", "replace the list with the ranges in a file")
    .argument("<file>", "a file with one range per line, or - for standard input")
    .action(async (file: string, _options, command: Command) =>
      (await load()).importFile(file, command.optsWithGlobals()),
    );
  addChange("clear", "remove all entries").action(async (_options, command: Command) =>
    (await load()).clear(command.optsWithGlobals()),
  );
}
