/** Defines the commands that deploy apps, manage machines and hostnames, change an owner or list past changes. */
import type { Command } from "commander";

export function addObjectCommands(patina: Command): void {
  addDeployCommand(patina);
  addMachineCommands(patina);
  addHostnameCommands(patina);
  addApiGroup(patina, "history", "list the routing changes that an edge has applied, newest first")
    .argument("[app]", "list only this app's changes, by its ID, a hostname or a URL")
    .option("--since <time>", "earliest time: an age (30m), a UTC time (14:03) or an ISO 8601 time")
    .option("--before <time>", "list only changes before this time, in the same formats")
    .option("--limit <count>", "maximum number of changes, up to 1000", "50")
    .action(async (app: string | undefined, _options, command: Command) =>
      (await import("../monitor/history.ts")).history(app, command.optsWithGlobals()),
    );
}

export function addTakeOverCommand(parent: Command, kind: "apps" | "hostnames"): void {
  parent
    .command("take-over")
    .description(`make this host the owner of ${kind}`)
    .argument(`[${kind}...]`, `the ${kind} to take over`)
    .option("--from <node>", `take over all ${kind} of this node`)
    .option("--node <node>", "with a cluster token, the new owner")
    .action(async (ids: string[], _options, command: Command) =>
      (await import("../apps/take-over.ts")).takeOver(kind, ids, command.optsWithGlobals()),
    );
}

/** Adds a command whose subcommands call the API. */
export function addApiGroup(patina: Command, name: string, description: string): Command {
  return patina
    .command(name)
    .description(description)
    .option("--json", "print the result as JSON")
    .option("--token <token>", "bearer token for the replica's API");
}

function addDeployCommand(patina: Command): void {
  addApiGroup(patina, "deploy", "replace this host's machines of an app without failing requests")
    .argument("<app>", "the app's ID")
    .option(
      "--to <address>",
      "the new version's port, address or URL; without it, wait for a change to a file or a container",
    )
    .option("--node <node>", "with a cluster token, the host to deploy on")
    .option("--check <path>", "path of the HTTP health check, instead of the old machine's")
    .option("--service <name>", "the service to replace, if the app has several")
    .option("--to-version <version>", "the new machine's version, instead of the old one's")
    .option(
      "--timeout <duration>",
      "how long to wait until the new machine serves on every edge, up to 10m",
      "60s",
    )
    .option(
      "--drain-timeout <duration>",
      "how long to wait for the old machine's requests; defaults to --timeout",
    )
    .action(async (app: string, _options, command: Command) =>
      (await import("../apps/deploy.ts")).deploy(app, command.optsWithGlobals()),
    );
}

function addMachineCommands(patina: Command): void {
  const load = () => import("../apps/machines.ts");
  const machines = addApiGroup(patina, "machines", "list, cordon, drain and remove machines");
  machines
    .command("list", { isDefault: true })
    .description("list machines with their state and passing checks")
    .option("--app <app>", "list only this app's machines")
    .option("--node <node>", "list only this host's machines")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  machines
    .command("show")
    .description("print a machine with its services and checks")
    .argument("<machine>", "the machine's ID")
    .action(async (id: string, _options, command: Command) =>
      (await load()).show(id, command.optsWithGlobals()),
    );
  const addChange = (verb: "cordon" | "uncordon" | "drain" | "rm", description: string): Command =>
    machines
      .command(verb)
      .description(description)
      .argument("<machines...>", "IDs of this host's machines, or of any with a cluster token")
      .action(async (ids: string[], _options, command: Command) =>
        (await load())[verb](ids, command.optsWithGlobals()),
      );
  addChange("cordon", "stop sending new requests to machines");
  addChange("uncordon", "send requests to cordoned machines again");
  addChange(
    "drain",
    "stop sending new requests to machines, and wait until their current requests have" +
      " finished",
  ).option("--timeout <duration>", "how long to wait for each machine, up to 10m", "60s");
  addChange("rm", "remove machines without waiting for their requests").option(
    "--take-over",
    "remove them even if another host owns them",
  );
}

function addHostnameCommands(patina: Command): void {
  const load = () => import("../apps/hostnames.ts");
  const hostnames = addApiGroup(patina, "hostnames", "list, add and remove the hostnames of apps");
  hostnames
    .command("list", { isDefault: true })
    .description("list hostnames with their apps and owners")
    .option("--app <app>", "list only this app's hostnames")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  hostnames
    .command("add")
    .description("route hostnames to an app")
    .argument(
      "<hostnames...>",
      "for example: shop.example.com, *.shop.example.com, or :5432 for a TCP port",
    )
    .requiredOption("--app <app>", "the app that serves them")
    .option("--service <name>", "the service that receives their requests")
    .option("--tls <mode>", "auto to order certificates, internal for the internal CA, or off")
    .option("--tcp <mode>", "lead to a TCP service, and terminate its TLS or use passthrough")
    .option("--replace", "replace existing hostnames, even those of another app")
    .option("--take-over", "become their owner if another host owns them")
    .action(async (ids: string[], _options, command: Command) =>
      (await load()).add(ids, command.optsWithGlobals()),
    );
  hostnames
    .command("rm")
    .description("remove hostnames")
    .argument("<hostnames...>", "the hostnames to remove")
    .option("--take-over", "remove them even if another host owns them")
    .action(async (ids: string[], _options, command: Command) =>
      (await load()).rm(ids, command.optsWithGlobals()),
    );
  addTakeOverCommand(hostnames, "hostnames");
}
