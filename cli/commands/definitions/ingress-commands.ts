/** Defines the command that prepares a move from ingress-nginx. */
import { type Command, Option } from "commander";
import type { IngressCheckOptions } from "../apps/check-ingresses.ts";

export function addIngressCommands(patina: Command): void {
  patina
    .command("check-ingresses")
    .description("list how Ingresses would behave differently than with ingress-nginx")
    .argument("[file]", "the cluster's objects as kubectl prints them, or - for stdin", "-")
    .option("--class <name>", "check only the Ingresses of this class")
    .option("--default-certificate <secret>", "assume this default TLS Secret, as NAMESPACE/NAME")
    .addOption(
      new Option(
        "--ssl-passthrough <state>",
        "whether ingress-nginx has --enable-ssl-passthrough",
      ).choices(["on", "off"]),
    )
    .option("--values", "print only the Helm values to use")
    .option("--strict", "exit with code 15 if an Ingress would fail")
    .option("--json", "print JSON")
    .action(async (file: string, options: IngressCheckOptions) =>
      (await import("../apps/check-ingresses.ts")).printIngressCheck(file, options),
    );
}
