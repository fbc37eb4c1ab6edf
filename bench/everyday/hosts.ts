/**
 * Configures Patina and Caddy as their manuals do. Only the addresses differ from the defaults, apart from
 * the settings that keep both away from public CAs and from the system's trust store.
 */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { findOnPath } from "#scripts/setup/command.js";
import type { Install } from "../footprint/installs.ts";
import type { ProxyName } from "./part.ts";
import { Server, type Visit } from "./server.ts";

/** A site whose backend listens on a loopback port. */
export interface Site extends Visit {
  readonly port: number;
}

export interface Proxy {
  readonly name: ProxyName;
  readonly server: Server;
  /** Saves sites as one file. */
  writeSites(name: string, sites: readonly Site[]): void;
  /** Does whatever is needed for saved files to take effect. */
  load(): Promise<unknown>;
  /** Validates the config and the sites. */
  check(): Promise<unknown>;
  /** Switches to the edited backend of a site, and returns when the old one may be stopped. */
  deploy(site: Site): Promise<unknown>;
}

/** Creates both proxies, without starting them. */
export async function createProxies(
  stack: AsyncDisposableStack,
  install: Install,
): Promise<Proxy[]> {
  return [await createEdge(stack, install), await createCaddy(stack)];
}

/** Runs `patina init`. */
export async function createEdge(stack: AsyncDisposableStack, install: Install): Promise<Proxy> {
  const [http = 0, https = 0, gossip, api, signer, ca] = await freePorts(6);
  const server = stack.use(new Server(install, { http, https }));
  const listeners = Object.entries({
    "proxy.http": http,
    "proxy.tls.addr": https,
    "gossip.addr": gossip,
    "api.addr": api,
    "signer.addr": signer,
  }).map(([key, port]) => `--set=${key}=127.0.0.1:${port}`);
  const directory = `--set=acme.directory=https://127.0.0.1:${ca}/directory`;
  await server.call("init", "--name=edge", "--addr=127.0.0.1", directory, ...listeners);
  const entryOf = ({ hostname, port, tls }: Site): string =>
    `  - hostnames: ${hostname}\n    backends: 127.0.0.1:${port}\n    tls: "${tls}"\n`;
  return {
    name: "Patina",
    server,
    writeSites: (name, sites) =>
      server.writeSiteFile(`${name}.yaml`, `sites:\n${sites.map(entryOf).join("")}`),
    // The edge watches the directory.
    load: () => Promise.resolve(),
    check: () => server.call("check"),
    deploy: ({ hostname }) => server.call("deploy", hostname),
  };
}

async function createCaddy(stack: AsyncDisposableStack): Promise<Proxy> {
  const command = findOnPath("caddy");
  if (command === null) throw new Error("Caddy is not on PATH");
  const [http = 0, https = 0, admin] = await freePorts(3);
  const program = { name: "Caddy", command, env: { TMPDIR: "/tmp" } };
  const server = stack.use(new Server(program, { http, https }));
  const options = [
    `admin 127.0.0.1:${admin}`,
    `http_port ${http}`,
    `https_port ${https}`,
    "default_bind 127.0.0.1",
    "skip_install_trust",
  ];
  writeFileSync(
    join(server.directory, "Caddyfile"),
    `{\n\t${options.join("\n\t")}\n}\nimport sites/*\n`,
  );
  mkdirSync(join(server.directory, "sites"));
  const entryOf = ({ hostname, port, tls }: Site): string =>
    `${tls === "off" ? `http://${hostname} {` : `${hostname} {\n\ttls internal`}\n` +
    `\treverse_proxy 127.0.0.1:${port}\n}\n`;
  const reload = () => server.call("reload");
  return {
    name: "Caddy",
    server,
    writeSites: (name, sites) => server.writeSiteFile(name, sites.map(entryOf).join("")),
    load: reload,
    check: () => server.call("validate"),
    deploy: reload,
  };
}

/** Starts a backend that responds to every request with `body`. */
export async function startBackend(
  stack: AsyncDisposableStack,
  body: string,
): Promise<Pick<Site, "body" | "port">> {
  const server = createServer((_, response) => response.end(body));
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => server.close().closeAllConnections());
  return { body, port: (server.address() as AddressInfo).port };
}
