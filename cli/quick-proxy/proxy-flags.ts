/** Interprets the flags of `patina proxy`. */
import { isIP } from "node:net";
import { hostname, networkInterfaces } from "node:os";
import { domainToASCII } from "node:url";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { wildcardHost } from "#base/net/own-address.ts";
import { usageError } from "../errors.ts";
import { hostPort } from "#replica/config-fields.ts";
import { isWildcard } from "#replica/driver/advertised-host.ts";
import { isAcmeName } from "./public-names.ts";

export interface ProxyFlags {
  readonly to: readonly string[];
  readonly host?: readonly string[];
  readonly https?: boolean;
  readonly localCa?: boolean;
  readonly acme?: string;
  readonly listen?: string;
  readonly httpsListen?: string;
}

export interface ProxyPlan {
  /** The app's addresses as `host:port`, where the host can be a name. */
  readonly upstreams: readonly string[];
  /** Hostnames and IP addresses to serve. IPv6 addresses have no brackets. */
  readonly hosts: readonly string[];
  /** The hosts whose certificates are ordered by ACME. The others use the local CA. */
  readonly acmeHosts: readonly string[];
  /** Directory URL of the ACME CA, if it is not the default one. */
  readonly acmeUrl: string | undefined;
  readonly http: string;
  readonly https: string | null;
}

/** Throws `USAGE` for an invalid flag. */
export function planProxy(flags: ProxyFlags): ProxyPlan {
  const ip = flags.host === undefined ? "127.0.0.1" : wildcardHost();
  const acmeHosts = acmeHostsOf(flags);
  // A CA validates only on the standard ports.
  const [httpPort, httpsPort] = acmeHosts.length > 0 ? [80, 443] : [8080, 8443];
  const http = listenAddress("--listen", flags.listen ?? joinHostPort(ip, httpPort));
  const { host } = splitHostPort(http);
  const https =
    flags.https === true
      ? listenAddress("--https-listen", flags.httpsListen ?? joinHostPort(host, httpsPort))
      : null;
  const hosts = flags.host?.map(hostnameOf) ?? [http, https ?? http].flatMap(ownNames);
  return {
    upstreams: [...new Set(flags.to.map(upstreamOf))],
    hosts: [...new Set(hosts)],
    acmeHosts,
    acmeUrl: flags.acme,
    http,
    https,
  };
}

function acmeHostsOf({ host = [], https, localCa, acme }: ProxyFlags): string[] {
  const names = https === true && localCa !== true ? [...new Set(host.map(hostnameOf))] : [];
  const found = names.filter((name) => isAcmeName(name, { isPublicCa: acme === undefined }));
  if (acme === undefined || found.length > 0) return found;
  throw usageError(
    "--acme needs --https and a DNS name in --host, and cannot be used with --local-ca",
  );
}

/** Accepts `3000`, `:3000`, `host:3000` and `http://host[:port]`. */
function upstreamOf(text: string): string {
  const address = withHost(text, "localhost");
  const hasScheme = address.includes("://");
  const url = URL.parse(hasScheme ? address : `http://${address}`);
  const isOrigin = url !== null && url.href === `http://${url.host}/` && url.port !== "0";
  if (isOrigin && (hasScheme || /:\d+$/.test(address))) return `${url.hostname}:${url.port || 80}`;
  const expected = "host:port or http://host:port, without a path";
  const other =
    url?.protocol === "https:" ? "; an HTTPS app needs a config file and patina run" : "";
  throw usageError(`--to ${text}: expected ${expected}${other}`);
}

function listenAddress(flag: string, text: string): string {
  const address = withHost(text, wildcardHost()).replace(/^localhost:/, "127.0.0.1:");
  if (hostPort.safeParse(address).success) return address;
  throw usageError(`${flag} ${text}: expected a port, or an address such as 127.0.0.1:8080`);
}

function withHost(text: string, host: string): string {
  return text.replace(/^:?(\d+)$/, (_, port: string) => joinHostPort(host, Number(port)));
}

function hostnameOf(text: string): string {
  const bare = text.replace(/^\[(.*)\]$/, "$1");
  if (isIP(bare) !== 0) return bare;
  const name = /[\s:/?#@\\]/.test(text) ? "" : domainToASCII(text.replace(/\.$/, ""));
  if (HOSTNAME.test(name)) return name;
  throw usageError(`--host ${text}: expected a hostname, without a scheme, port or path`);
}

/** Returns the names under which clients can reach a listen address. */
function ownNames(address: string): string[] {
  const { host } = splitHostPort(address);
  if (!isWildcard(host))
    return host === "127.0.0.1" || host === "::1" ? ["localhost", host] : [host];
  const ips = Object.values(networkInterfaces()).flatMap((all) => all ?? []);
  const names = [hostname().toLowerCase()].filter((name) => HOSTNAME.test(name));
  return ["localhost", ...names, ...ips.map((one) => one.address)];
}

const HOSTNAME = /^(?:\*\.)?[\w-]+(?:\.[\w-]+)*$/;
