/** Groups the commands in `patina help --all` by task and adds examples to the common commands. */
import { type Command, Help } from "commander";
import { formatOverview } from "./overview.ts";

/** Top-level commands by heading, in the order in which `patina help --all` lists them. */
export const COMMAND_GROUPS: Readonly<Record<string, readonly string[]>> = {
  "Run Patina:": ["proxy", "demo", "respond", "check", "run", "agent", "reload", "upgrade"],
  "Set up a cluster:": [
    "init",
    "join",
    "join-kubernetes",
    "join-token",
    "hosts",
    "grants",
    "relay",
  ],
  "Manage apps and traffic:": [
    "deploy",
    "apply",
    "publish",
    "apps",
    "machines",
    "hostnames",
    "certs",
    "rollout",
    "blocklist",
    "hash-password",
    "routes",
    "explain",
    "regions",
    "consul",
    "check-ingresses",
  ],
  "Monitor and troubleshoot:": [
    "status",
    "cache",
    "usage",
    "history",
    "requests",
    "log",
    "stalls",
    "quarantine",
  ],
  "Work with the database:": ["query", "exec", "subs", "schema", "db"],
  "Back up and recover:": ["backup", "restore", "checkpoints", "rebuild", "collect"],
  "Manage the cluster:": ["tls", "tokens", "cluster", "actor", "reload-dicts"],
  "Debug replication:": ["sync", "plumtree", "debug"],
  "Set up your shell and editor:": ["completion", "config-schema"],
};

/** Example command lines by the command whose help shows them. The empty key is `patina` itself. */
const EXAMPLES: Readonly<Record<string, readonly string[]>> = {
  "": [
    "patina proxy --to localhost:3000",
    "patina demo",
    "patina run --config edge.toml",
    "patina publish machines.json --config worker.toml",
    "patina explain shop.example.com --config edge.toml",
  ],
  proxy: [
    "patina proxy --to localhost:3000",
    "patina proxy --to :3000 :3001 --host app.example --https",
  ],
  demo: ["patina demo", "patina demo --once --keep"],
  respond: ["patina respond hello --listen 127.0.0.1:3001"],
  check: [
    "patina check sites",
    "patina check --config edge.toml",
    "patina check --config worker.toml --agent",
  ],
  run: ["patina run --config edge.toml", "patina run --config edge.toml --set log.level=debug"],
  agent: ["patina agent --config worker.toml"],
  init: ["patina init --region ams", "patina init --region ams --cluster-per-region"],
  join: ["patina join patina1_... --name worker-1", "patina join - < token.txt"],
  "join-token": [
    "patina join-token create --role edge --region fra",
    "patina join-token create --reusable --ttl 24h",
  ],
  hosts: ["patina hosts list", "patina hosts remove worker-1"],
  reload: ["patina reload --config edge.toml"],
  completion: ["patina completion bash"],
  upgrade: ["patina upgrade --config edge.toml"],
  deploy: ["patina deploy shop --to 3001 --check /up", "patina deploy shop --timeout 5m"],
  apply: [
    "patina apply apps/ --dry-run",
    "patina apply shop.toml --config worker.toml",
    "patina apply sites/ --name production --prune",
  ],
  publish: [
    "patina publish machines.json --config worker.toml",
    "patina publish - --api-addr 127.0.0.1:8081 < machines.json",
  ],
  history: ["patina history shop --since 30m", "patina history --before 14:03"],
  apps: ["patina apps", "patina apps show shop", "patina apps set shop body_timeout_ms=1h"],
  "apps show": ["patina apps show shop --json"],
  "apps set": ["patina apps set shop body_timeout_ms=1h request_headers.X-Plan=pro"],
  "apps unset": ["patina apps unset shop body_timeout_ms"],
  "apps take-over": ["patina apps take-over shop", "patina apps take-over --from worker-1"],
  machines: [
    "patina machines list --app shop",
    "patina machines drain shop-1 --timeout 5m --config worker.toml",
    "patina machines rm shop-1 --config worker.toml",
  ],
  hostnames: [
    "patina hostnames list --app shop",
    "patina hostnames add shop.example.com --app shop",
    "patina hostnames rm shop.example.com",
  ],
  certs: [
    "patina certs add fullchain.pem privkey.pem",
    "patina certs add shop.pfx --password-file password.txt",
    "patina certs show shop.example.com",
  ],
  routes: ["patina routes --config edge.toml", "patina routes --limit 0 --json"],
  rollout: ["patina rollout set shop --to-version v2 --percent 10", "patina rollout promote shop"],
  "hash-password": [
    "patina hash-password alice >> users.htpasswd",
    "patina hash-password ci --cost 12 < password.txt",
  ],
  explain: [
    "patina explain shop.example.com --config edge.toml",
    "patina explain shop.example.com/api -X POST --client 192.0.2.1",
  ],
  regions: ["patina regions", "patina regions out ams", "patina regions in ams"],
  "check-ingresses": [
    "kubectl get ing,ingressclass,svc,endpointslices,cm,deploy,ds -A -o yaml > all",
    "patina check-ingresses all --class nginx",
  ],
  consul: ["patina consul sync --config worker.toml"],
  status: ["patina status --config edge.toml", "patina status --json"],
  log: ["patina log set debug", "patina log reset"],
  stalls: ["patina stalls", "patina stalls 20260314T091500123Z"],
  quarantine: [
    "patina quarantine list",
    "patina quarantine show c1",
    "patina quarantine release c1",
  ],
  query: [
    'patina query --columns "SELECT id, region, state FROM machines"',
    'patina query "SELECT id FROM machines WHERE region = ?" --param ams',
  ],
  exec: ['patina exec "DELETE FROM notes WHERE id = ?" --param 42'],
  schema: ["patina schema plan schema/", "patina schema apply schema/"],
  "schema plan": ["patina schema plan schema/"],
  "schema apply": ["patina schema apply schema/"],
  backup: [
    "patina backup /var/backups/patina/",
    "patina backup s3://backups/patina",
    "patina backup copy.db",
  ],
  restore: ["patina restore /var/backups/patina/", "patina restore copy.db --self-actor-id --yes"],
  checkpoints: [
    "patina checkpoints list /var/backups/patina/",
    "patina checkpoints verify /var/backups/patina/ --all",
  ],
  rebuild: ["patina rebuild 1 --from machines.json --config worker.toml"],
  collect: [
    "patina collect enable",
    "patina collect removed shop.example --publish",
    "patina collect draw tombstones --older-than 48",
    "patina collect run tombstones",
  ],
  tls: [
    "patina tls ca generate --out ca",
    "patina tls server generate 192.0.2.10 --ca ca",
    "patina tls client generate --ca ca",
  ],
  tokens: [
    "patina tokens create dashboard --read-only --expires 90d",
    "patina tokens create ci --app shop --network 10.1.0.0/16",
    "patina tokens revoke ci",
  ],
  cluster: ["patina cluster members"],
};

/** Applies `COMMAND_GROUPS` and `EXAMPLES`. Call it after all commands have been added. */
export function organizeHelp(patina: Command, listsAll: boolean): void {
  for (const [heading, names] of Object.entries(COMMAND_GROUPS)) {
    for (const name of names) findCommand(patina, name).helpGroup(heading);
  }
  for (const [path, examples] of Object.entries(EXAMPLES)) {
    const text = ["", "Examples:", ...examples.flatMap(wrapExample)].join("\n");
    if (path !== "" || listsAll) findCommand(patina, path).addHelpText("after", text);
  }
  patina.commandsGroup("Get help:").helpCommand("help [command]", "show help for a command");

  // By default, Commander lists groups and commands in the order in which they were defined.
  const order = [...Object.values(COMMAND_GROUPS).flat(), "help"];
  const position = (command: Command): number => order.indexOf(command.name());
  patina.configureHelp({
    visibleCommands: (command) =>
      new Help().visibleCommands(command).toSorted((a, b) => position(a) - position(b)),
    groupItems: (_defined, visible, headingOf) => Map.groupBy(visible, headingOf),
    subcommandTerm: (command) => command.name(),
    ...(!listsAll && { formatHelp: formatOverview }),
  });
  fitHelp(patina);
}

/** Makes the help of `command` and its subcommands fit the terminal, or 80 columns in a pipe. */
function fitHelp(command: Command): void {
  // By default, Commander stops wrapping when a long flag leaves fewer than 40 columns.
  command.configureHelp({ ...command.configureHelp(), minWidthToWrap: 20 });
  for (const inner of command.commands) fitHelp(inner);
}

/** Indents an example, and continues it after a backslash if it is wider than 80 columns. */
function wrapExample(example: string): string[] {
  if (example.length <= 78) return [`  ${example}`];
  const lines: string[] = [];
  let line = " ";
  // A quoted string stays on one line, and so does a flag with its value.
  for (const word of example.match(/(?:--\S+ (?!-))?(?:"[^"]*"|'[^']*'|\S)+/g) ?? []) {
    if (line.length + word.length >= 78) {
      lines.push(`${line} \\`);
      line = "   ";
    }
    line += ` ${word}`;
  }
  return [...lines, line];
}

/** Returns the subcommand at a space-separated path, such as `apps set`. */
function findCommand(patina: Command, path: string): Command {
  const names = path === "" ? [] : path.split(" ");
  return names.reduce((parent, name) => {
    const command = parent.commands.find((child) => child.name() === name);
    if (command === undefined) throw new Error(`the help refers to an unknown command: ${path}`);
    return command;
  }, patina);
}
