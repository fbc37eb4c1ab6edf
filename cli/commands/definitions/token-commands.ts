/** Defines the commands that manage API tokens. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addTokenCommands(patina: Command): void {
  const load = () => import("../cluster/tokens.ts");
  const tokens = addApiGroup(patina, "tokens", "create, list and revoke API tokens with scopes");
  tokens
    .command("create")
    .description("create a token for this host or its cluster, and print it")
    .argument("<name>", "a name by which to list and revoke the token")
    .option("--cluster", "make every member accept the token; run this on a signer")
    .option("--metrics", "allow only scraping the metrics of apps")
    .option("--read-only", "allow reading all data, including with SQL")
    .option("--app <app>", "allow managing one app")
    .option("--admin", "allow everything")
    .option("--hostname <name>", "let the app use this hostname or *.domain (repeatable)", append)
    .option("--custom-domains", "let the app add any public hostname that is free")
    .option("--network <cidr>", "let the app run services in this network (repeatable)", append)
    .option(
      "--host <name>",
      "with --cluster, a host on which --network applies (repeatable)",
      append,
    )
    .option("--loopback-port <range>", "let the app use these ports of the host itself", append)
    .option("--machine-prefix <text>", 'required start of new machine IDs (default: "APP-")')
    .option("--machines-max <count>", 'machine quota, or "none" (default: 1000)')
    .option("--hostnames-max <count>", 'hostname quota, or "none" (default: 10000)')
    .option("--writes-per-minute <count>", 'write quota, or "none" (default: 12000)')
    .option("--settings-bytes-max <count>", 'size of settings, or "none" (default: 16384)')
    .option("--expires <duration>", "lifetime, such as 12h or 90d (default: unlimited)")
    .action(async (name: string, _options, command: Command) =>
      (await load()).create(name, command.optsWithGlobals()),
    );
  tokens
    .command("list", { isDefault: true })
    .description("list the tokens and their last use, without their secrets")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  tokens
    .command("history")
    .description("list what a token has done on all members, newest first")
    .argument("<name>", "the name of a current or revoked token")
    .option("--since <time>", "earliest time: an age (30m), a UTC time (14:03) or an ISO 8601 time")
    .option("--before <time>", "list only entries before this time, in the same formats")
    .option("--limit <count>", "maximum number of requests and changes, up to 1000", "200")
    .action(async (name: string, _options, command: Command) =>
      (await import("../monitor/token-history.ts")).history(name, command.optsWithGlobals()),
    );
  tokens
    .command("confirm")
    .description("accept the cluster tokens again after a restore without a surviving member")
    .action(async (_options, command: Command) =>
      (await load()).confirm(command.optsWithGlobals()),
    );
  tokens
    .command("admin")
    .description("print the admin token from this host's files")
    .action(async (_options, command: Command) =>
      (await import("../cluster/admin-token.ts")).printAdminToken(command.optsWithGlobals()),
    );
  tokens
    .command("revoke")
    .description("revoke tokens and abort their open requests")
    .argument("<names...>", "the names of the tokens")
    .option("--cluster", "revoke the cluster token if this host has a token of the same name")
    .action(async (names: string[], _options, command: Command) =>
      (await load()).revoke(names, command.optsWithGlobals()),
    );
}

/** Adds the comma-separated values of a repeated flag to those before it. */
export function append(text: string, before: readonly string[] = []): string[] {
  return [...before, ...text.split(",").map((value) => value.trim())];
}
