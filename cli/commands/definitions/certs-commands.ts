/** Defines `patina certs`, which manages the certificates of customers' hostnames. */
import type { Command } from "commander";
import { addApiGroup } from "./object-commands.ts";

export function addCertsCommands(patina: Command): void {
  const load = () => import("../apps/certs.ts");
  const certs = addApiGroup(patina, "certs", "add, list and remove the certificates of hostnames");
  certs
    .command("list", { isDefault: true })
    .description("list hostnames with their certificate and status")
    .option("--state <state>", "list only the hostnames in this state, such as failed")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  certs
    .command("show")
    .description("print a hostname's certificates and status")
    .argument("<hostname>", "a hostname or wildcard")
    .action(async (hostname: string, _options, command: Command) =>
      (await load()).show(hostname, command.optsWithGlobals()),
    );
  certs
    .command("add")
    .description("store a certificate, so that every edge serves it")
    .argument(
      "<files...>",
      "the certificate, its chain and its key, as PEM, DER, PKCS #7 or PKCS #12",
    )
    .option("--hostname <names...>", "use it only for these hostnames (default: all of its names)")
    .option("--password-file <file>", "read the password of an encrypted file from here")
    .action(async (files: string[], _options, command: Command) =>
      (await load()).add(files, command.optsWithGlobals()),
    );
  certs
    .command("renew")
    .description("request new ACME certificates")
    .argument("<hostnames...>", "hostnames that ACME manages")
    .action(async (hostnames: string[], _options, command: Command) =>
      (await load()).renew(hostnames, command.optsWithGlobals()),
    );
  certs
    .command("rm")
    .description("remove the uploaded certificates of hostnames")
    .argument("<hostnames...>", "hostnames or wildcards")
    .option("--acme", "remove their ACME certificates instead")
    .action(async (hostnames: string[], _options, command: Command) =>
      (await load()).rm(hostnames, command.optsWithGlobals()),
    );
  certs
    .command("root")
    .description("print the root certificate of the internal CA, and how to trust it")
    .action(async (_options, command: Command) => (await load()).root(command.optsWithGlobals()));
  certs
    .command("reseal")
    .description("encrypt all stored keys to the active edge key; run it on an edge")
    .option("--discard-unreadable", "remove what this edge cannot decrypt, after a key was lost")
    .option("--yes", "do not ask for confirmation")
    .action(async (_options, command: Command) => (await load()).reseal(command.optsWithGlobals()));
  addKeyCommands(certs);
}

function addKeyCommands(certs: Command): void {
  const key = certs.command("key").description("create and rotate the edge key");
  const steps = [
    ["create", "create an edge key, and FILE.pub for worker hosts"],
    ["add", "rotation step 1: add a new key that is not active yet"],
    ["activate", "rotation step 2: make the new key the active one"],
    ["retire", "rotation step 3, after patina certs reseal: delete the old key"],
  ] as const;
  for (const [step, text] of steps) {
    const command = key.command(step).description(text).argument("<file>", "the private key file");
    if (step === "retire") command.option("--yes", "do not ask for confirmation");
    command.action(async (file: string, _options, self: Command) =>
      (await import("../apps/edge-key.ts"))[step](file, self.optsWithGlobals()),
    );
  }
}
