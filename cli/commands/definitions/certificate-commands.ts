/** Defines `patina tls`. The `ca`, `server` and `client` subcommands match Corrosion's. */
import type { Command } from "commander";
import { actorId } from "./corrosion-commands.ts";

export function addCertificateCommands(patina: Command): void {
  const tls = patina.command("tls").description("generate and rotate the cluster's certificates");
  tls
    .command("ca")
    .description("manage the cluster's certificate authority (CA)")
    .command("generate")
    .description("create a CA certificate and key")
    .option("--out <dir>", "output directory for ca.pem and ca.key", ".")
    .action(async (options) => (await import("../cluster/tls.ts")).generateAuthority(options));
  const server = tls
    .command("server")
    .description("manage the certificate for a replica's incoming connections")
    .command("generate")
    .description("issue a server certificate from the cluster's CA")
    .argument("<ip...>", "IP addresses at which peers reach the replica");
  addLeafFlags(server, "server").action(async (ips: string[], options) =>
    (await import("../cluster/tls.ts")).generateServer(ips, options),
  );
  const client = tls
    .command("client")
    .description("manage the certificate for a replica's outgoing connections")
    .command("generate")
    .description("issue a client certificate from the cluster's CA");
  addLeafFlags(client, "client").action(async (options) =>
    (await import("../cluster/tls.ts")).generateClient(options),
  );
  tls
    .command("renew")
    .description(
      "renew this host's replication certificates immediately (after patina init or join)",
    )
    .action(async (_options, self: Command) =>
      (await import("../cluster/renew.ts")).renew(self.optsWithGlobals()),
    );
  addRotation(tls);
}

function addRotation(tls: Command): void {
  const rotate = tls
    .command("rotate")
    .description("replace the CA of a running cluster in five steps");
  const steps = [
    ["begin", "step 1, once: create the new CA next to the current one"],
    ["trust", "step 2, on each host: trust both CAs"],
    ["issue", "step 3, on each host: switch to certificates from the new CA"],
    ["forget", "step 4, on each host: stop trusting the old CA"],
    ["end", "step 5, once: make the new CA the current one"],
  ] as const;
  for (const [step, text] of steps) {
    const command = rotate
      .command(step)
      .description(text)
      .option("--ca <dir>", "directory that contains the current and the new CA", ".");
    if (step === "issue" || step === "forget") {
      command.option("--force", "proceed even if members are unreachable or would be disconnected");
    }
    command.action(async (_options, self: Command) =>
      (await import("../cluster/rotate.ts"))[step](self.optsWithGlobals()),
    );
  }
}

function addLeafFlags(command: Command, stem: string): Command {
  return command
    .option("--ca <dir>", "directory that contains ca.pem and ca.key", ".")
    .option("--ca-cert <file>", "path to the CA certificate (overrides --ca)")
    .option("--ca-key <file>", "path to the CA key (overrides --ca)")
    .option(
      "--actor <id>",
      "bind the certificate to this actor ID (see patina actor init)",
      actorId,
    )
    .option("--out <dir>", `output directory for ${stem}.pem and ${stem}.key`, ".");
}
