/** Defines the command that purges the cache. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addCacheCommands(patina: Command): void {
  addApiGroup(patina, "cache", "manage the responses that edges have cached")
    .command("purge")
    .description("remove an app's responses from the cache of every edge")
    .argument("<app>", "the app whose machines sent the responses")
    .option("--url <urls...>", "purge these URLs, or these paths on all of the app's hostnames")
    .option("--prefix <prefixes...>", "purge the URLs or paths that start with these")
    .option("--tag <tags...>", "purge the responses that had these tags in Cache-Tag")
    .option("--all", "purge all of the app's responses")
    .option("--wait", "wait until every live edge has confirmed, and list the edges")
    .option("--require-all", "also wait for edges that are down or unreachable; implies --wait")
    .option("--timeout <duration>", "how long to wait, up to 10m (default: 10s); implies --wait")
    .action(async (app: string, _options, command: Command) =>
      (await import("../apps/cache.ts")).purge(app, command.optsWithGlobals()),
    );
}
