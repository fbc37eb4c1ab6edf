/** Defines the commands that are specific to Patina. Each imports its implementation on demand. */
import { addAppLifecycleCommands } from "./lifecycle-commands.ts";
import { type Command, InvalidArgumentError, Option } from "commander";
import type { GlobalOptions } from "../client/targets.ts";
import { addTakeOverCommand } from "./object-commands.ts";

export function addPatinaCommands(patina: Command): void {
  addProcessCommands(patina);
  addEdgeCommands(patina);
  addRolloutCommands(patina);
  addQuarantineCommands(patina);
  addSchemaCommands(patina);
  addRegionCommands(patina);
  addAppCommands(patina);
  patina
    .command("publish")
    .description("publish machines, apps and hostnames from a JSON file")
    .argument(
      "<file>",
      "JSON file (- for stdin) with one machine, an array of machines, or an object with the" +
        ' arrays "apps", "hostnames" and "machines"',
    )
    .option("--token <token>", "bearer token for the replica's API")
    .option("--node <node>", "with a cluster token, the host of the machines")
    .option("--strict", "reject a document that has an unknown field, instead of warning")
    .action(async (file: string, options: { strict?: boolean }, command: Command) => {
      const { publish } = await import("../apps/publish.ts");
      const { apiTargetWithNode } = await import("../client/targets.ts");
      await publish(file, apiTargetWithNode(command.optsWithGlobals()), options);
    });
  patina
    .command("apply")
    .description("validate and publish the sites and other objects in files")
    .argument("<path>", "a TOML, YAML or JSON file, or a directory of such files")
    .option("--node <node>", "with a cluster token, the host of the machines that name none")
    .option("--name <name>", "record on the cluster which objects these files have applied")
    .option("--prune", "with --name, delete the recorded objects that the files no longer declare")
    .option("--dry-run", "check every write and show what would change, without writing anything")
    .option("--exit-code", "with --dry-run, exit with 16 if anything would change")
    .option("--json", "print the changes as JSON")
    .option("--timeout <duration>", "how long to wait for a site's new backend, up to 10m", "60s")
    .option(
      "--drain-timeout <duration>",
      "how long to wait for the old backend's requests; defaults to --timeout",
    )
    .option("--token <token>", "bearer token for the replica's API")
    .action(async (path: string, options: { dryRun?: boolean }, command: Command) => {
      const { apply } = await import("../apps/apply/apply.ts");
      const { apiTargetWithNode, siteDefaultsTarget } = await import("../client/targets.ts");
      const globals: Parameters<typeof apiTargetWithNode>[0] = command.optsWithGlobals();
      const readSiteDefaults = () => siteDefaultsTarget(globals);
      await apply(path, apiTargetWithNode(globals), { ...options, readSiteDefaults });
    });
  const showStalls = async (
    id: string | undefined,
    _options: unknown,
    command: Command,
  ): Promise<void> => {
    const { stalls } = await import("../monitor/stalls.ts");
    stalls(id, await withConfig(command));
  };
  patina
    .command("stalls")
    .description("list the watchdog's stall reports, or print one")
    .argument("[id]", "ID of the report to print")
    .option("--json", "print the list as JSON")
    .action(showStalls)
    .command("show")
    .description("print one stall report as JSON")
    .argument("<id>", "ID of the report to print")
    .action(showStalls);
  patina
    .command("consul")
    .description("import services and health checks from Consul")
    .command("sync")
    .description("continuously copy the local Consul agent's services and checks to the replica")
    .option("--token <token>", "bearer token for the replica's API")
    .action(async (_options, command: Command) =>
      (await import("../apps/consul.ts")).sync(command.optsWithGlobals()),
    );
  patina
    .command("debug")
    .description("decode captured replication traffic")
    .command("decode")
    .description("print a captured message as JSON")
    .argument(
      "<kind>",
      "swim for a datagram; broadcast or sync for a frame (length prefix optional)",
    )
    .argument("<hex>", "the message in hexadecimal (- for stdin)")
    .action(async (kind: string, hex: string) =>
      (await import("../monitor/debug.ts")).decode(kind, hex),
    );
}

function addProcessCommands(patina: Command): void {
  const runners = [
    ["run", "edge", "run an edge (the proxy and its replica)"],
    ["agent", "agent", "run only a replica, for a worker host"],
  ] as const;
  for (const [name, mode, text] of runners) {
    patina
      .command(name)
      .description(text)
      .option("--set <key=value...>", "override a config key, such as log.level=debug")
      .action(async (_options, command: Command) =>
        (await import("../run/run.ts")).run(mode, await withConfig(command)),
      );
  }
  patina
    .command("upgrade")
    .description("switch a running edge to this build and config without downtime")
    .option(
      "--set <key=value...>",
      "override a config key, in addition to the overrides given at startup",
    )
    .option("--dry-run", "only check that the config allows the upgrade")
    .action(async (_options, command: Command) =>
      (await import("../run/upgrade.ts")).upgrade(await withConfig(command)),
    );
  patina
    .command("check")
    .description("validate the config and the sites, and check that Patina can start")
    .argument("[paths...]", "validate only these files or directories of sites, without a config")
    .option("--set <key=value...>", "override a config key")
    .option("--agent", "check the config for patina agent, which ignores unknown keys")
    .option(
      "--file-only",
      "validate only the files; skip the checks of ports, certificates and database",
    )
    .action(async (paths: string[], _options, command: Command) =>
      paths.length > 0
        ? (await import("../apps/object-files.ts")).checkFiles(paths)
        : (await import("../run/check.ts")).check(await withConfig(command)),
    );
  patina
    .command("demo")
    .description("run a guided three-region demo on this computer")
    .option("--once", "exit after the tour, with a non-zero code if a step fails")
    .option("--keep", "keep the demo's logs and databases on exit")
    .option(
      "--folder <path>",
      "directory for the demo's files (emptied at startup)",
      ".patina-demo",
    )
    .option("--yes", "do not ask before emptying a directory that the demo did not create")
    .action(async (options) => (await import("../run/demo.ts")).demo(options));
}

function addEdgeCommands(patina: Command): void {
  patina
    .command("status")
    .description("show a replica's peers, replication progress and problems")
    .option("--json", "print the full status as JSON")
    .action(async (_options, command: Command) =>
      (await import("../monitor/status.ts")).status(command.optsWithGlobals()),
    );
  patina
    .command("routes")
    .description("list the hostnames in an edge's routing table")
    .option("--json", "print the result as JSON")
    .option(
      "--limit <number>",
      "maximum number of hostnames to list, or 0 for all",
      wholeNumber,
      100,
    )
    .action(async (_options, command: Command) =>
      (await import("../apps/routes.ts")).routes(command.optsWithGlobals()),
    );
  patina
    .command("explain")
    .description("show how a request would be routed, and the first step at which it fails")
    .argument("<url>", "a URL, or only a hostname")
    .option("-X, --request <method>", "the request's method (default: GET)")
    .option(
      "-H, --header <header>",
      'a header, as "Name: value"; can be repeated',
      (header: string, before: string[] | undefined) => [...(before ?? []), header],
    )
    .option("--client <ip>", "the client's IP address")
    .option("--local-address <ip>", "the edge's IP address to which the client connects")
    .option("--probe", "also test DNS, the listener, and connections to gateways and machines")
    .option("--strict", "exit with code 15 if a step fails")
    .option("--json", "print the result as JSON")
    .action(async (host: string, _options, command: Command) =>
      (await import("../apps/routes.ts")).explain(host, command.optsWithGlobals()),
    );
}

function addQuarantineCommands(patina: Command): void {
  const quarantine = patina
    .command("quarantine")
    .description("manage changes that were quarantined for stalling or crashing an edge");
  quarantine
    .command("list")
    .description(
      "list the changes and replicas that are quarantined for stalling or crashing this edge",
    )
    .option("--json", "print the result as JSON")
    .action(async (_options, command: Command) =>
      (await import("../monitor/quarantine.ts")).list(command.optsWithGlobals()),
    );
  const actions = [
    ["show", "show one entry and the row that is being used instead"],
    ["release", "release an entry from quarantine, so that it is applied"],
  ] as const;
  for (const [action, text] of actions) {
    quarantine
      .command(action)
      .description(text)
      .argument("<id>", "an ID from patina quarantine list")
      .action(async (id: string, _options, command: Command) =>
        (await import("../monitor/quarantine.ts")).runAction(action, id, command.optsWithGlobals()),
      );
  }
  quarantine
    .command("drop")
    .description("discard a quarantined change permanently; newer versions of its row still apply")
    .argument("<id>", "an ID from patina quarantine list")
    .option("--yes", "do not ask for confirmation")
    .action(async (id: string, _options, command: Command) =>
      (await import("../monitor/quarantine.ts")).drop(id, command.optsWithGlobals()),
    );
}

function addRegionCommands(patina: Command): void {
  const regions = patina
    .command("regions")
    .description("list regions, take one out of service, or remove one (run on an edge)")
    .option("--json", "print the result as JSON")
    .action(async (_options, command: Command) =>
      (await import("../apps/regions.ts")).list(command.optsWithGlobals()),
    );
  const states = [
    ["out", "stop forwarding requests to a region; its own edges keep serving"],
    ["in", "resume forwarding requests to a region"],
  ] as const;
  for (const [state, text] of states) {
    regions
      .command(state)
      .description(text)
      .argument("<region>", "a region name from patina regions")
      .action(async (region: string, _options, command: Command) =>
        (await import("../apps/regions.ts")).set(region, state, command.optsWithGlobals()),
      );
  }
  regions
    .command("rm")
    .description("remove a region whose edges have all been stopped")
    .argument("<region>", "a region name from patina regions")
    .addOption(
      new Option("--objects <action>", "also delete the region's apps and hostnames").choices([
        "delete",
      ]),
    )
    .action(async (region: string, _options, command: Command) =>
      (await import("../apps/regions.ts")).remove(region, command.optsWithGlobals()),
    );
}

function addAppCommands(patina: Command): void {
  const loadViews = () => import("../apps/app-views.ts");
  const list = async (_options: unknown, command: Command) =>
    (await loadViews()).list(command.optsWithGlobals());
  const apps = patina
    .command("apps")
    .description("list, change, suspend and remove apps")
    .option("--json", "print the result as JSON")
    .option("--token <token>", "bearer token for the replica's API")
    .action(list);
  apps.command("list").description("list apps with their owners").action(list);
  apps
    .command("show")
    .description("print an app and its settings")
    .argument("<app>", "the app's ID")
    .action(async (app: string, _options, command: Command) =>
      (await loadViews()).show(app, command.optsWithGlobals()),
    );
  addTakeOverCommand(apps, "apps");
  addAppLifecycleCommands(apps);
  const changes = [
    [
      "set",
      "change an app's settings (run on the host that owns the app)",
      "body_timeout_ms=1h request_headers.X-Plan=pro",
    ],
    [
      "unset",
      "reset an app's settings to their defaults",
      "body_timeout_ms request_headers.X-Plan",
    ],
  ] as const;
  for (const [verb, text, example] of changes) {
    const change = apps
      .command(verb)
      .description(text)
      .argument("<app>", "the app's ID")
      .argument("<settings...>", `for example: ${example}`)
      .action(async (app: string, words: string[], _options, command: Command) =>
        (await import("../apps/apps.ts"))[verb](app, words, command.optsWithGlobals()),
      );
    if (verb === "set") change.option("--create", "create the app if it does not exist");
  }
}

function addSchemaCommands(patina: Command): void {
  const schema = patina
    .command("schema")
    .description("plan and apply changes to the database schema");
  schema
    .command("plan")
    .description("show the statements and cost of a schema change without applying it")
    .argument("<files...>", ".sql files, or directories that contain them")
    .option("--allow", "exit with 0 even if the change exceeds the schema budget")
    .option("--json", "print the result as JSON")
    .action(async (files: string[], _options, command: Command) =>
      (await import("../database/schema.ts")).planFiles(files, command.optsWithGlobals()),
    );
  schema
    .command("apply")
    .description("apply schema files to the database atomically")
    .argument("<files...>", ".sql files, or directories that contain them")
    .option("--allow", "apply the change even if it exceeds the schema budget")
    .action(async (files: string[], _options, command: Command) =>
      (await import("../database/schema.ts")).applyFiles(files, command.optsWithGlobals()),
    );
}

/** Parses a flag or argument as a non-negative integer. */
export function wholeNumber(text: string): number {
  const value = Number(text);
  if (/^\d+$/.test(text) && Number.isSafeInteger(value)) return value;
  throw new InvalidArgumentError("Expected a non-negative integer.");
}

async function withConfig(
  command: Command,
): Promise<GlobalOptions & { config: string; set?: string[]; agent?: boolean }> {
  // This module loads the config's schema, which `--help` and `--version` do not need.
  const { configFileOf } = await import("../client/targets.ts");
  const options = command.optsWithGlobals<GlobalOptions & { set?: string[]; agent?: boolean }>();
  return { ...options, config: configFileOf(options) };
}

/** Defines `patina rollout` and its subcommands. */
function addRolloutCommands(patina: Command): void {
  const rollout = patina
    .command("rollout")
    .description("shift an app's traffic to a new version, service or app");
  const add = (name: "show" | "set" | "promote" | "abort" | "clear", description: string) =>
    rollout
      .command(name)
      .description(description)
      .argument("<app>", "the app's ID")
      .option("--json", "print the resulting split as JSON")
      .action(async (id: string, _options, command: Command) =>
        (await import("../apps/rollout.ts"))[name](id, command.optsWithGlobals()),
      );
  add("show", "show how an app's traffic is split");
  add("set", "start a rollout, or change the canary's share")
    .requiredOption("--percent <number>", "the canary's share of requests, from 0 to 100")
    .option("--to-version <version>", "the machine version that is the canary")
    .option("--to-service <name>", "the service that is the canary")
    .option("--to-app <id>", "the app that is the canary")
    .option(
      "--sticky <key>",
      'keep each client on one side, by "ip", "cookie:NAME" or "header:NAME"',
    );
  add("promote", "send all traffic to the canary");
  add("abort", "send no traffic to the canary");
  add("clear", "remove the split, so that all of the app's machines get traffic");
}
