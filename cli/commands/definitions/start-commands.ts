/** Defines the commands for getting started: `proxy`, `init`, `join`, `join-token` and `hosts`. */
import { addHostDrainCommands } from "./lifecycle-commands.ts";
import { type Command, Option } from "commander";
import type { InitOptions } from "../cluster/init.ts";

export function addStartCommands(patina: Command): void {
  patina
    .command("proxy")
    .description("proxy requests to an app, without a config file or a cluster")
    .requiredOption("--to <address...>", "address of the app, such as localhost:3000")
    .option("--host <name...>", "hostnames to serve (default: localhost and the listen address)")
    .option(
      "--https",
      "serve HTTPS and redirect HTTP to it; public names use Let's Encrypt, on ports 80 and 443",
    )
    .option("--local-ca", "use the local CA for public names too")
    .option("--acme <url>", "order all certificates from this ACME directory")
    .option(
      "--listen <address>",
      "HTTP address (default: port 8080, on loopback unless --host is set)",
    )
    .option(
      "--https-listen <address>",
      "HTTPS address for --https (default: port 8443 on the same IP)",
    )
    .action(async (_options, command: Command) =>
      (await import("../run/proxy.ts")).proxy(command.optsWithGlobals()),
    );
  const init = patina
    .command("init")
    .description("create a cluster, with this host as its first member")
    .addOption(roleOption("role of this host", ["edge", "worker"]).default("edge"))
    .option("--region <region>", "region of this host", "local")
    .option("--cluster-per-region", "give each region its own cluster, and the edges a global one")
    .option(
      "--addr <ip>",
      "IP address to listen on (default: the first external one, preferably IPv4)",
    )
    .option("--external-addr <ip>", "IP address at which other hosts reach this one, behind NAT")
    .option("--no-join", "leave the join endpoint disabled, and create no token")
    .option("--ephemeral <duration>", "expire this host when it has been gone for this long")
    .option("--ca <dir>", "become a signer of an existing cluster, with this copy of its CA keys")
    .option("--member <address...>", "with --ca, addresses or DNS names of running members")
    .option("--wait <duration>", "with --ca, time to wait for this host's name (default: 10m)")
    .option("--secure", "ignored");
  addHostFlags(init).action(async (_options, command: Command) => {
    const options = command.optsWithGlobals<InitOptions>();
    if (options.ca === undefined) return (await import("../cluster/init.ts")).init(options);
    return (await import("../cluster/restore-signer.ts")).restoreSigner(options.ca, options);
  });
  const join = patina
    .command("join")
    .description("get this host's certificates and config with a join token, or update its address")
    .argument("<token>", "the token from patina init or patina join-token create (- for stdin)")
    .option("--addr <ip>", "IP address to use (default: the one that routes to the signing host)")
    .option("--signer <address...>", "addresses or DNS names of signers to try before the token's")
    .option(
      "--wait <duration>",
      "time to wait for a signer and for this host's name (default: 10m with a reusable ephemeral token)",
    );
  addHostFlags(join).action(async (token: string, _options, command: Command) =>
    (await import("../cluster/join.ts")).join(token, command.optsWithGlobals()),
  );
  addRespondCommand(patina);
  addKubernetesCommand(patina);
  addTokenCommands(patina);
  addHostCommands(patina);
}

function addRespondCommand(patina: Command): void {
  patina
    .command("respond")
    .description("run an HTTP server with a fixed response, for trials")
    .argument("<text>", "the body of every response")
    .option("--listen <address>", "address to listen on", "127.0.0.1:3000")
    .action(async (text: string, options: { listen: string }) =>
      (await import("../run/respond.ts")).respond(text, options),
    );
}

function addKubernetesCommand(patina: Command): void {
  const join = patina
    .command("join-kubernetes")
    .description("prepare a node of the Helm chart, with the CA in its Secret or with $JOIN_TOKEN")
    .requiredOption("--region <region>", "region of the Kubernetes cluster")
    .requiredOption("--addr <ip>", "IP address of the node");
  addHostFlags(join).action(async (_options, command: Command) =>
    (await import("../cluster/join-kubernetes.ts")).joinKubernetes(command.optsWithGlobals()),
  );
}

function addTokenCommands(patina: Command): void {
  const load = () => import("../cluster/join-token.ts");
  const tokens = patina
    .command("join-token")
    .description(
      "manage the tokens with which new hosts join (on a host that issues certificates)",
    );
  tokens
    .command("create")
    .description("create a token and print the command that uses it")
    .addOption(
      roleOption("role of the new host", ["edge", "worker", "restricted"]).default("worker"),
    )
    .addOption(
      new Option("--outbound-only", "admit a restricted host that needs no inbound port")
        .implies({ role: "restricted" })
        .conflicts("addr"),
    )
    .option("--app <app...>", "add these apps to the grant of --name, or else of --pool")
    .option("--pool <pool>", "pool of the new restricted host, whose grant it gets")
    .option("--region <region>", "region of the new host (default: this host's region)")
    .option("--new-region", "with a cluster per region, create the region's CA")
    .option(
      "--ttl <duration>",
      "time until the token expires, at most 30d, or 1825d if reusable",
      "1h",
    )
    .option("--reusable", "allow any number of hosts to join until the token expires")
    .option("--ephemeral <duration>", "expire each host when it has been gone for this long")
    .option("--signer <address...>", "addresses or DNS names at which hosts look for a signer")
    .option(
      "--name <name>",
      "node name of the new host (default: the host chooses, or POOL-RANDOM)",
    )
    .option("--addr <ip>", "IP address of the new host (default: the one it connects from)")
    .action(async (_options, command: Command) => (await load()).create(command.optsWithGlobals()));
  tokens
    .command("list")
    .description("list the tokens that can still be used")
    .option("--json", "print the result as JSON")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  tokens
    .command("revoke")
    .description("revoke a token on all signers")
    .argument("<id>", "an ID from patina join-token list, or the token")
    .action(async (id: string, _options, command: Command) =>
      (await load()).revoke(id, command.optsWithGlobals()),
    );
  tokens
    .command("confirm")
    .description("accept earlier tokens on a signer that was restored after all members were lost")
    .action(async (_options, command: Command) =>
      (await load()).confirm(command.optsWithGlobals()),
    );
}

function addHostCommands(patina: Command): void {
  const load = () => import("../cluster/hosts.ts");
  const hosts = patina.command("hosts").description("list, drain and remove hosts");
  addHostDrainCommands(hosts);
  hosts
    .command("list")
    .description("list the hosts that have joined (on a host that issues certificates)")
    .option("--json", "print the result as JSON")
    .action(async (_options, command: Command) => (await load()).list(command.optsWithGlobals()));
  hosts
    .command("remove")
    .alias("rm")
    .description("lock a host out of the cluster, stop routing to its machines, and free its name")
    .argument("<name>", "a name from patina hosts list")
    .addOption(
      new Option(
        "--objects <action>",
        "delete the host's machines, and delete or take over its apps and hostnames",
      ).choices(["delete", "take-over"]),
    )
    .option("--token <token>", "bearer token for the replica's API")
    .action(async (name: string, _options, command: Command) =>
      (await load()).remove(name, command.optsWithGlobals()),
    );
}

function addHostFlags(command: Command): Command {
  return command
    .option("--name <name>", "unique node name of this host (default: its hostname)")
    .option(
      "--data-dir <dir>",
      "directory for keys and data (default: patina-data, next to the config)",
    )
    .option("--set <key=value...>", "add a key to the config, such as proxy.http=0.0.0.0:80");
}

function roleOption(description: string, roles: readonly string[]): Option {
  return new Option("--role <role>", description).choices(roles);
}
