/** Renders `patina --help`, which shows the everyday commands on one screen of 80 columns and 24 lines. */
import type { Command, Help } from "commander";

/** Descriptions by the comma-separated names of their commands. */
export const EVERYDAY_COMMANDS: Readonly<Record<string, string>> = {
  "proxy, demo": "proxy one app, or run a demo, without a config file",
  "init, join-token, join": "create a cluster, and add hosts to it",
  "run, agent": "run an edge (the proxy), or a worker host",
  "check, reload, upgrade": "validate the config, apply it, or switch versions",
  "apps, machines, certs": "list and change apps, backends and certificates",
  deploy: "replace a backend without failing requests",
  "status, explain": "show problems, or how a request is routed",
  "requests, history": "list failed requests, or changes to the routes",
};

export function formatOverview(patina: Command, help: Help): string {
  const item = (term: string, text: string): string =>
    help.formatItem(term, help.padWidth(patina, help), text, help);
  return [
    `Usage: ${help.commandUsage(patina)}`,
    "",
    "Everyday commands:",
    ...Object.entries(EVERYDAY_COMMANDS).map(([names, text]) => item(names, text)),
    "",
    "Options:",
    ...help.visibleOptions(patina).map((option) => item(option.flags, option.description)),
    "",
    'Run "patina help COMMAND" for details, or "patina help --all" for all commands.',
    "",
  ].join("\n");
}
