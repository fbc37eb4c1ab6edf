/** Defines the command that tests the relays of a cluster. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addRelayCommands(patina: Command): void {
  addApiGroup(patina, "relay", "test the relays through which edges reach machines")
    .command("check", { isDefault: true })
    .description("connect from this edge to the relay of every host")
    .action(async (_options, command: Command) =>
      (await import("../cluster/relay.ts")).check(command.optsWithGlobals()),
    );
}
