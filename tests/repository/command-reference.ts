/** Generates the tables of docs/reference/cli.md from the command definitions that `--help` prints. */
import { type Command, Help } from "commander";
import { program } from "#cli/cli.ts";
import { COMMAND_GROUPS } from "#cli/commands/definitions/help.ts";

/** Returns the global flags, followed by one section of commands for each group in `patina help --all`. */
export function commandReference(): string {
  const patina = program();
  const flags = patina.options.map((option) =>
    row(`\`${option.flags}\``, escapeText(HELP.optionDescription(option))),
  );
  const groups = Object.entries(COMMAND_GROUPS).map(([heading, names]) => {
    const commands = names.flatMap((name) => patina.commands.filter((c) => c.name() === name));
    const rows = commands.flatMap((command) => commandRows(command, "patina"));
    return section(heading.replace(/:$/, ""), "Command", rows);
  });
  const shared = [...SHARED_FLAGS].map(([flag, text]) => row(`\`${flag}\``, text));
  return [
    section("Global flags", "Flag", flags),
    section("Flags of several commands", "Flag", shared),
    ...groups,
  ].join("\n");
}

/** Returns a row for `command`, unless it only groups subcommands, and a row for each subcommand. */
function commandRows(command: Command, parentPath: string): string[] {
  const path = `${parentPath} ${command.name()}`;
  const nested = command.commands.flatMap((inner) => commandRows(inner, path));
  const args = command.registeredArguments;
  if (nested.length > 0 && command.options.length === 0 && args.length === 0) return nested;
  const usage = args.map((arg) => (arg.required ? `<${arg.name()}>` : `[${arg.name()}]`));
  const details = [
    ...args.map((arg) => `\`${arg.name()}\`: ${escapeText(HELP.argumentDescription(arg))}`),
    ...command.options
      .filter((option) => !option.hidden && option.long !== "--secure")
      .map((option) => {
        if (SHARED_FLAGS.get(option.flags) === option.description) return `\`${option.flags}\``;
        const required = option.mandatory ? " (required)" : "";
        return `\`${option.flags}\`${required}: ${escapeText(HELP.optionDescription(option))}`;
      }),
  ];
  const summary = escapeText(command.description()).replace(/^./, (first) => first.toUpperCase());
  const cell = [summary, ...details].join("<br>");
  return [row(`\`${[path, ...usage].join(" ")}\``, cell), ...nested];
}

function section(title: string, firstColumn: string, rows: readonly string[]): string {
  return `## ${title}\n\n${row(firstColumn, "Description")}|---|---|\n${rows.join("")}`;
}

function row(...cells: readonly string[]): string {
  return `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |\n`;
}

/** Keeps Markdown from reading help text as emphasis or HTML. */
function escapeText(text: string): string {
  return text.replaceAll(/[*<]/g, "\\$&");
}

/** Flags that are described once. A command's row names them, and describes only a different meaning. */
const SHARED_FLAGS: ReadonlyMap<string, string> = new Map([
  ["--json", "print the result as JSON"],
  ["--token <token>", "bearer token for the replica's API"],
  ["--yes", "do not ask for confirmation"],
  ["--set <key=value...>", "add a key to the config, such as proxy.http=0.0.0.0:80"],
  ["--data-dir <dir>", "directory for keys and data (default: patina-data, next to the config)"],
  ["--host <name>", "the restricted host (repeatable)"],
  ["--pool <name>", "the pool of restricted hosts (repeatable)"],
  ["--since <time>", "earliest time: an age (30m), a UTC time (14:03) or an ISO 8601 time"],
  ["--ca-cert <file>", "path to the CA certificate (overrides --ca)"],
  ["--ca-key <file>", "path to the CA key (overrides --ca)"],
  ["--actor <id>", "bind the certificate to this actor ID (see patina actor init)"],
]);
const HELP = new Help();
