/** Defines the commands that suspend, resume and remove an app, and that drain and resume a host. */
import type { Command } from "commander";

export function addAppLifecycleCommands(apps: Command): void {
  const add = (verb: "suspend" | "resume" | "rm", description: string): Command =>
    apps
      .command(verb)
      .description(description)
      .argument("<app>", "the app's ID")
      .option("--timeout <duration>", "how long to wait for the other hosts, up to 10m", "60s")
      .action(async (app: string, _options, command: Command) =>
        (await import("../apps/app-lifecycle.ts"))[verb](app, command.optsWithGlobals()),
      );
  add("suspend", "deny all of an app's traffic, and close its connections");
  add("resume", "end an app's suspension");
  add("rm", "delete an app with its hostnames, machines, certificates, tokens and grants")
    .option("--dry-run", "show what would be deleted, without deleting anything")
    .option("--yes", "do not ask for confirmation")
    .option("--take-over", "also delete the parts of owners that cannot be called");
}

export function addHostDrainCommands(hosts: Command): void {
  const add = (verb: "drain" | "resume", description: string): Command =>
    hosts
      .command(verb)
      .description(description)
      .argument("<name>", "the host's node name")
      .option("--json", "print the result as JSON")
      .option("--token <token>", "bearer token for the replica's API")
      .action(async (name: string, _options, command: Command) =>
        (await import("../cluster/host-drain.ts"))[verb](name, command.optsWithGlobals()),
      );
  add("drain", "cordon a host's present and future machines, and wait for their requests")
    .option("--timeout <duration>", "how long to wait, up to 10m", "60s")
    .option("--yes", "do not ask for confirmation if an app has no other machine");
  add("resume", "end a host's drain, and keep all other cordons");
}
