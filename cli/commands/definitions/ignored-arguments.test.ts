import type { Command } from "commander";
import { expect, test, vi } from "vitest";
import { program } from "../../cli.ts";
import { globalFlagsOf, pathOf } from "./ignored-arguments.ts";

vi.mock("../../config/native-components.ts", () => ({ requireNativeComponents: () => undefined }));

function commandsOf(command: Command): Command[] {
  return command.commands.flatMap((inner) => [inner, ...commandsOf(inner)]);
}

/** Parses a command line without running its action, and returns what it has written to stderr. */
async function stderrOf(line: string): Promise<string> {
  const patina = program();
  for (const command of commandsOf(patina))
    if (command.commands.length === 0) command.action(() => undefined);
  using write = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  using _umask = vi.spyOn(process, "umask").mockReturnValue(0);
  await patina.parseAsync(line.split(" "), { from: "user" });
  return write.mock.calls.map(([text]) => String(text)).join("");
}

test.each([
  ["machines list --app a --app b", '--app accepts one value, so only the last one, "b", is used'],
  [
    "-c a.toml status --config b.toml",
    '--config accepts one value, so only the last one, "b.toml", is used',
  ],
  ["apps list --token a --token b", "--token accepts one value, so only the last one is used"],
  ["check --set log.level=a --set log.level=b", "--set log.level is replaced by a later value"],
  ["check --set log.level=a log={}", "--set log.level is replaced by a later value"],
  ["apps list --db-path a.db", "--db-path has no effect on patina apps list"],
  ["routes -c a --admin-path a.sock", "--config has no effect on patina routes with --admin-path"],
  ["routes --api-addr a:1", "--api-addr has no effect on patina routes"],
  ["requests 7 --app a", "--app has no effect on patina requests with a request ID"],
  ["query a --json --timer", "--timer has no effect on patina query with --json"],
  ["proxy --to 1 --local-ca", "--local-ca has no effect on patina proxy without --https"],
  ["rebuild finish --from a.json", "--from has no effect on patina rebuild finish"],
])("patina %s warns about the ignored argument", async (line, warning) => {
  expect(await stderrOf(line)).toBe(`patina: warning: ${warning}\n`);
});

test.each([
  "machines list --app a --app a --json --json",
  "grants rm --host a --host b",
  "apps list -c a --api-addr a:1",
  "query a --param 1 --param 2 --api-addr a:1",
  "explain a -H a:1 -H b:2 --admin-path a.sock",
  "check --set log={} log.level=a",
  "requests --app a",
])("patina %s uses all of its arguments, and prints no warning", async (line) => {
  expect(await stderrOf(line)).toBe("");
});

test("every command declares the global flags that it uses, and rejects surplus arguments", async () => {
  const leaves = commandsOf(program()).filter(({ commands }) => commands.length === 0);
  expect(leaves.map(pathOf).filter((path) => globalFlagsOf(path) === undefined)).toEqual([]);
  expect(leaves.filter((one) => Reflect.get(one, "_allowExcessArguments") !== false)).toEqual([]);
  await expect(stderrOf("apps show a b")).rejects.toThrow("too many arguments");
});
