import type { Command } from "commander";
import { expect, test, vi } from "vitest";
import { main, program } from "../../cli.ts";
import { EVERYDAY_COMMANDS } from "./overview.ts";

test("the help of every command, with its examples, fits 80 columns", () => {
  const lines = [program(), ...allCommands(program({ listsAll: true }))].flatMap((command) => {
    let text = "";
    command.configureOutput({ getOutHelpWidth: () => 80, writeOut: (part) => (text += part) });
    command.outputHelp();
    return text.split("\n");
  });
  expect(lines).toContain("Examples:");
  expect(lines.filter((line) => line.length > 80)).toEqual([]);
});

test("patina --help fits 24 lines, and names only commands that exist", async () => {
  const text = await print("--help");
  expect(text).toContain("patina help --all");
  expect(text.split("\n").length).toBeLessThanOrEqual(24);
  const named = Object.keys(EVERYDAY_COMMANDS).flatMap((names) => names.split(", "));
  expect(program().commands.map((one) => one.name())).toEqual(expect.arrayContaining(named));
});

test.each(["help", "--help"])("patina %s --all lists every command", async (help) => {
  const text = await print(help, "--all");
  for (const command of program().commands) expect(text).toContain(`\n  ${command.name()}  `);
});

test("every command that lists something accepts --json", () => {
  const listings = allCommands(program()).filter(
    (command) =>
      /^list\b/.test(command.description()) &&
      // A command such as `checkpoints` only groups the subcommands that do the listing.
      command.commands.every((inner) => inner.name() !== "list"),
  );
  const hasJson = (command: Command | null): boolean =>
    command !== null &&
    (command.options.some(({ long }) => long === "--json") || hasJson(command.parent));
  expect(listings.length).toBeGreaterThan(5);
  expect(listings.filter((one) => !hasJson(one)).map((one) => one.description())).toEqual([]);
});

async function print(...args: string[]): Promise<string> {
  using write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  expect(await main(["node", "patina", ...args])).toBe(0);
  return write.mock.calls.map(([text]) => text).join("");
}

function allCommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}
