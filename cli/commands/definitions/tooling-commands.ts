/** Defines the commands that generate files for shells and editors. */
import { Argument, type Command } from "commander";
import { printExact, printJson } from "../../terminal/output.ts";

export function addToolingCommands(patina: Command): void {
  patina
    .command("completion")
    .description("print a shell completion script")
    .addArgument(new Argument("<shell>", "the shell").choices(["bash", "zsh", "fish"]))
    .action(async (shell: "bash" | "zsh" | "fish") => {
      const { completionScript } = await import("../completion.ts");
      printExact(completionScript(patina, shell));
    });
  patina
    .command("config-schema")
    .description("print the JSON Schema of the config file")
    .option("--sites", "print the schema of files with sites and other objects instead")
    .action(async ({ sites }: { sites?: boolean }) =>
      printJson(
        sites === true
          ? (await import("../../config/sites-schema.ts")).sitesJsonSchema()
          : (await import("../../config/json-schema.ts")).configJsonSchema(),
      ),
    );
}
