/** Defines the commands that manage the grants of restricted hosts. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";
import { append } from "./token-commands.ts";

export function addGrantCommands(patina: Command): void {
  const load = () => import("../cluster/grants.ts");
  const loadApprovals = () => import("../cluster/approvals/approve.ts");
  const group = addApiGroup(
    patina,
    "grants",
    "manage the apps and networks that restricted hosts may serve",
  );
  const addChange = (verb: string, description: string): Command =>
    group
      .command(verb)
      .description(description)
      .option("--host <name>", "the restricted host (repeatable)", append)
      .option("--pool <name>", "the pool of restricted hosts (repeatable)", append);
  group
    .command("list", { isDefault: true })
    .description("list the grants")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  group
    .command("approve")
    .description("show and apply what a restricted host's sites and labels ask for")
    .argument("<host>", "the restricted host")
    .option("--app <app>", "approve only this app and its auth server")
    .option("--yes", "do not ask for confirmation (needs --app)")
    .option("--replace", "with --yes, also take hostnames that other apps serve")
    .option("--prune", "also delete what approvals have added and the host no longer asks for")
    .option("--override", "also replace or weaken what the operator has set")
    .action(async (host: string, _options, command: Command) =>
      (await loadApprovals()).approve(host, command.optsWithGlobals()),
    );
  group
    .command("revoke")
    .description(
      "remove one app from a restricted host's grant, with what its approvals have added",
    )
    .argument("<host>", "the restricted host")
    .requiredOption("--app <app>", "the app, which includes its auth server")
    .option("--yes", "do not ask for confirmation")
    .action(async (host: string, _options, command: Command) =>
      (await loadApprovals()).revoke(host, command.optsWithGlobals()),
    );
  addChange("set", "create or replace the grant of a host or pool")
    .requiredOption("--app <app...>", "apps whose machines it may publish")
    .option(
      "--network <cidr...>",
      "addresses that the machines may have (default: only the host's own)",
    )
    .action(async (_options, command: Command) => (await load()).set(command.optsWithGlobals()));
  addChange("add", "add apps to the grant of a host or pool")
    .requiredOption("--app <app...>", "further apps whose machines it may publish")
    .action(async (_options, command: Command) => (await load()).add(command.optsWithGlobals()));
  addChange("rm", "revoke the grant of a host or pool").action(async (_options, command: Command) =>
    (await load()).remove(command.optsWithGlobals()),
  );
}
