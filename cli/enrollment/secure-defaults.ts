/**
 * Provides HTTPS, an API token and a directory of sites for each new host. A cluster that 0.8 or earlier created
 * without these has no `SecureDefaults`, and its new hosts keep its modes.
 */
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { isLetsEncrypt } from "#base/net/public-names.ts";
import { LETS_ENCRYPT } from "#proxy/config/acme-section.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { JoinResponse, SecureDefaults } from "#proxy/control/hosts/enrollment/protocol.ts";
import { newAdminToken } from "../config/admin-token.ts";
import { setKey } from "../config/config-file.ts";
import { environmentOverrides, overridesFromFlags, type Override } from "../config/overrides.ts";

interface NewHost {
  readonly grant: JoinResponse;
  readonly addresses: { readonly "proxy.http": string };
  readonly set?: readonly string[] | undefined;
  readonly isChart?: boolean | undefined;
}

/** Returns the defaults of a new cluster, with the `[acme]` keys from the environment and `--set`. */
export function newSecureDefaults(configFile: string, set: readonly string[] = []): SecureDefaults {
  const defaults = { acme: { default_tls: "auto" } };
  for (const { key, value } of overridesOf(set).filter((one) => one.key.startsWith("acme."))) {
    const isPath = key.endsWith(".ca_file") && typeof value === "string";
    setKey(defaults, key.split("."), isPath ? resolve(dirname(configFile), value) : value);
  }
  // Behind NAT a host does not know its public address, so the CA is left to check DNS.
  return { acme: { check_dns: "addresses" in defaults.acme, ...defaults.acme } };
}

/** Returns the config keys that a new host of a secure cluster gets. `--set` flags override them. */
export function secureKeysOf(source: NewHost): Record<string, unknown> {
  const { host, secure } = source.grant;
  if (secure === undefined || source.isChart === true) return {};
  // A worker host that signs passes its `[acme]` section on to new edges, so a partial one is completed.
  const setsAcme = overridesFromFlags(source.set ?? []).some(({ key }) => key.startsWith("acme."));
  return {
    ...(setsAcme && { acme: { ...secure.acme } }),
    "api.authz.bearer-token": newAdminToken(),
    "sources.files.path": SITES_DIRECTORY,
    ...(host.role === "edge" && httpsKeysOf(secure, source)),
  };
}

/** Creates the directory with a first file, because the file source treats an empty one as a missing volume. */
export function createSitesDirectory(path: string): void {
  mkdirSync(path, { recursive: true });
  if (readdirSync(path).length === 0) writeFileSync(join(path, "example.yaml"), FIRST_FILE);
}

/** Returns the lines that name the CA whose terms an edge accepts, and what the CA needs. */
export function caNotice({ acme, proxy }: PatinaConfig): string[] {
  if (acme === undefined) return [];
  const terms = isLetsEncrypt(acme.directory)
    ? [
        "Public hostnames get certificates from Let's Encrypt. By starting this host, you",
        "accept its subscriber agreement: https://letsencrypt.org/repository/",
      ]
    : [
        `Hostnames get certificates from ${acme.directory}.`,
        "By starting this host, you accept that CA's terms of service.",
      ];
  const [http, https] = [proxy.http, proxy.tls.addr].map((one) => one && splitHostPort(one).port);
  const ports = [
    `The CA connects to port 80 or 443, but this host listens on ${http} and ${https}.`,
    "Change proxy.http, proxy.tls.addr and proxy.tls.public_port, or forward the ports.",
  ];
  const secrets = acme.dns_providers.map(
    ({ zones, secret_file: file, secret_env: variable }) =>
      `The DNS provider of ${zones[0]} needs its secret on every edge. ` +
      (file === undefined ? `Set ${variable} in this host's service.` : `Copy it to ${file}.`),
  );
  return ["", ...terms, ...(http === 80 || https === 443 ? [] : ports), ...secrets];
}

function httpsKeysOf(
  { acme }: SecureDefaults,
  { addresses, set = [] }: NewHost,
): Record<string, unknown> {
  const chosen = (key: string, usual: unknown): string =>
    String(overridesOf(set).findLast((one) => one.key === key)?.value ?? usual);
  const http = splitHostPort(addresses["proxy.http"]);
  const addr = chosen("proxy.tls.addr", joinHostPort(http.host, http.port === 80 ? 443 : 8443));
  const directory = chosen("acme.directory", acme["directory"] ?? LETS_ENCRYPT);
  return {
    "proxy.tls.addr": addr,
    "proxy.tls.public_port": Number(addr.split(":").at(-1)) || 443,
    // A name that cannot get a certificate must stay reachable over HTTP.
    "proxy.tls.redirect_http": isLetsEncrypt(directory) ? "public" : true,
    acme: { ...acme, directory },
  };
}

function overridesOf(set: readonly string[]): Override[] {
  return [...environmentOverrides(process.env), ...overridesFromFlags(set)];
}

const SITES_DIRECTORY = "sites";
const FIRST_FILE = `# Patina applies the files in this directory whenever they change. For example:
#
# sites:
#   - hostnames: shop.example.com
#     backends: localhost:3000
#
# The empty list lets Patina remove the sites of the last other file that you delete.
sites: []
`;
