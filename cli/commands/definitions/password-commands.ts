/** Defines the command that hashes passwords for basic auth. */
import type { Command } from "commander";

export function addPasswordCommands(patina: Command): void {
  patina
    .command("hash-password")
    .description("read a password from the terminal or stdin, and print a line for basic_auth")
    .argument("<user>", "the user's name")
    .option("--cost <number>", "bcrypt cost from 4 to 14; each step doubles the work", "10")
    .action(async (user: string, options: { cost: string }) =>
      (await import("../apps/hash-password.ts")).hashPassword(user, options),
    );
}
