/** Defines the command that shows an edge's recent slow and failed requests. */
import { type Command, Option } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addRequestCommands(patina: Command): void {
  addApiGroup(
    patina,
    "requests",
    "list the recent slow and failed requests of an edge, or of all edges",
  )
    .argument("[id]", "show the request with this ID, and each of its attempts")
    .option("--app <app>", "list only this app's requests, by its ID, a hostname or a URL")
    .addOption(new Option("--kind <kind>", "list only one kind").choices(["slow", "failed"]))
    .option("--status <statuses>", "list only these statuses, such as 5xx or 401,404")
    .option("--limit <count>", "list at most this many requests instead of 100")
    .action(async (id: string | undefined, _options, command: Command) => {
      const { list, show } = await import("../monitor/requests.ts");
      await (id === undefined
        ? list(command.optsWithGlobals())
        : show(id, command.optsWithGlobals()));
    });
}
