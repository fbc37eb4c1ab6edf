/**
 * Runs Caddy, and applies changes in batches through its admin API. Every call to that API reloads the
 * whole config, so the config is as cheap to load as possible:
 *
 * - One `map` handler and one `reverse_proxy` handler serve all apps.
 * - Certificates are loaded on demand from Caddy's storage, and stay cached across reloads.
 * - `stream_close_delay` keeps WebSockets open across reloads.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { request } from "undici";
import { freePorts } from "#cli/demo/ports.ts";
import { PROXY_CORE } from "../proxy/pinning.ts";
import { start } from "../proxy/programs.ts";
import { batchReloads } from "./batches.ts";
import type { Stage } from "./stage.ts";
import { hostnameOf, type PlatformProxy } from "./workload.ts";

export async function startCaddy(stage: Stage): Promise<PlatformProxy> {
  const folder = join(stage.folder, "caddy");
  for (const [app, { chainPem, keyPem }] of stage.certificates.byApp.entries()) {
    const hostname = hostnameOf(app);
    const directory = join(folder, "certificates", "local", hostname);
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, `${hostname}.crt`), chainPem);
    writeFileSync(join(directory, `${hostname}.key`), keyPem);
    writeFileSync(join(directory, `${hostname}.json`), JSON.stringify({ sans: [hostname] }));
  }
  const mappingOf = (app: number, machine: number): unknown => ({
    input: hostnameOf(app),
    outputs: [stage.addressOf(machine)],
  });
  const mappings = Array.from({ length: stage.apps }, (_, app) => mappingOf(app, app));
  const [port = 0, tlsPort = 0, adminPort = 0] = await freePorts(3);
  const file = join(folder, "caddy.json");
  writeFileSync(file, JSON.stringify(configOf({ folder, port, tlsPort, adminPort, mappings })));
  const env = { GOMAXPROCS: "1", XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder };
  const { stack } = stage.context;
  const options = { stack, cores: PROXY_CORE, env, stderr: "ignore" } as const;
  const child = start(["caddy", "run", "--config", file], options);

  const requestReload = batchReloads(stage.reloadMs, async () => {
    const { statusCode, body } = await request(`http://127.0.0.1:${adminPort}/id/hosts/mappings`, {
      method: "PATCH",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(mappings),
      // A reload also replaces the admin server.
      reset: true,
    });
    const text = await body.text();
    if (statusCode !== 200) throw new Error(`Caddy responded with ${statusCode}: ${text}`);
  });
  const move = (app: number, machine: number): Promise<void> => {
    mappings[app] = mappingOf(app, machine);
    return requestReload();
  };
  return { pid: child.pid ?? 0, port, tlsPort, move };
}

function configOf(parts: {
  readonly folder: string;
  readonly port: number;
  readonly tlsPort: number;
  readonly adminPort: number;
  readonly mappings: readonly unknown[];
}): unknown {
  const { folder, port, tlsPort, adminPort, mappings } = parts;
  const requestId = { "X-Request-Id": ["{http.request.uuid}"] };
  const handle = [
    {
      "@id": "hosts",
      handler: "map",
      source: "{http.request.host}",
      destinations: ["{machine}"],
      mappings,
    },
    {
      handler: "reverse_proxy",
      upstreams: [{ dial: "{machine}" }],
      stream_close_delay: "1h",
      headers: { request: { set: requestId }, response: { set: requestId } },
      transport: { protocol: "http", compression: false },
    },
  ];
  const server = {
    listen: [`127.0.0.1:${port}`, `127.0.0.1:${tlsPort}`],
    protocols: ["h1", "h2"],
    automatic_https: { disable: true },
    tls_connection_policies: [{}],
    logs: {},
    routes: [{ handle }],
  };
  const writer = { output: "file", filename: join(folder, "access.log"), roll: false };
  return {
    admin: { listen: `127.0.0.1:${adminPort}`, config: { persist: false } },
    storage: { module: "file_system", root: folder },
    logging: {
      logs: {
        default: { level: "ERROR", exclude: ["http.log.access"] },
        access: { writer, include: ["http.log.access"] },
      },
    },
    apps: {
      // Caddy uses no TLS on `http_port`.
      http: { http_port: port, servers: { platform: server } },
      tls: {
        // The internal issuer only names the directory in the storage. Clients reject what it issues.
        automation: { policies: [{ on_demand: true, issuers: [{ module: "internal" }] }] },
        disable_ocsp_stapling: true,
        disable_storage_clean: true,
      },
      pki: { certificate_authorities: { local: { install_trust: false } } },
    },
  };
}
