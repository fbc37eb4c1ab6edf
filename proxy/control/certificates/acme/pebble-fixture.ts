/**
 * Runs Pebble, Let's Encrypt's test CA, together with its DNS server. Both listen only on loopback,
 * and Pebble resolves names only through that server, which returns 127.0.0.1 by default.
 * Tests that call `startPebble` must have the option `needs("pebble")`. Pebble can deadlock during
 * three or more concurrent orders, so send those through `startFaultProxy`, which prevents that.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Agent, request } from "undici";
import { freePorts } from "#cli/demo/ports.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { until } from "#tests/support/request-fixture.ts";

export const BINDING = { key_id: "platform", hmac_key: Buffer.alloc(32, 7).toString("base64url") };

export interface Pebble {
  /** Keys for the `[acme]` section. */
  readonly config: Readonly<Record<string, unknown>> & { readonly directory: string };
  /** The certificate and key of Pebble's HTTPS listener, in PEM format. */
  readonly listener: { readonly cert: string; readonly key: string };
  /** The root of the issued certificates, in PEM format. */
  readonly root: string;
  /** Sends a command, such as `add-a`, to the DNS server. */
  dns(command: string, body: object): Promise<unknown>;
  /** Sets the renewal window that Pebble suggests for a certificate. */
  setRenewalWindow(certificatePem: string, startMs: number, endMs: number): Promise<unknown>;
  stop(): Promise<void>;
}

/**
 * Pebble validates challenges by connecting to `httpPort` and `tlsPort`. With `dnsServer`, such as BIND's
 * address, Pebble and the returned config use that server, and `dns` has no effect.
 */
export async function startPebble(
  ports: { httpPort: number; tlsPort: number },
  { dnsServer }: { readonly dnsServer?: string } = {},
): Promise<Pebble> {
  const [acme, management, dns, dnsManagement] = (await freePorts(4)).map(
    (port) => `127.0.0.1:${port}`,
  ) as [string, string, string, string];
  const directory = mkdtempSync(join(tmpdir(), "patina-pebble-"));
  const write = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text);
    return join(directory, name);
  };
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  const server = await issueServerCertificate(authority, {
    nowMs: Date.now(),
    addresses: ["127.0.0.1"],
  });
  const pebble = {
    ...ports,
    listenAddress: acme,
    managementListenAddress: management,
    certificate: write("server.pem", server.certificatePem),
    privateKey: write("server.key", server.keyPem),
    keyAlgorithm: "ecdsa",
    externalAccountBindingRequired: true,
    externalAccountMACKeys: { [BINDING.key_id]: BINDING.hmac_key },
    domainBlocklist: ["blocked.test"],
    profiles: {
      classic: { validityPeriod: 90 * 86_400 },
      shortlived: { validityPeriod: 6 * 86_400 },
    },
  };
  const disabled = ["doh", "http01", "https01", "tlsalpn01", "defaultIPv6"].map(
    (flag) => `-${flag}=`,
  );
  const env = {
    PATH: process.env["PATH"],
    PEBBLE_VA_NOSLEEP: "1",
    // Pebble still reuses one in a hundred authorizations, so a test must not depend on a second validation.
    PEBBLE_AUTHZREUSE: "0",
    PEBBLE_WFE_NONCEREJECT: "15",
  };
  const children: ChildProcess[] = [
    spawn("pebble-challtestsrv", [...disabled, "-dnsserver", dns, "-management", dnsManagement], {
      stdio: "ignore",
    }),
    spawn(
      "pebble",
      [
        "-strict",
        "-dnsserver",
        dnsServer ?? dns,
        "-config",
        write("pebble.json", JSON.stringify({ pebble })),
      ],
      { env, stdio: "ignore" },
    ),
  ];
  const exits = children.map((child) => once(child, "exit"));
  const dispatcher = new Agent({ connect: { ca: authority.certificatePem } });
  const call = async (url: string, body?: object): Promise<string> => {
    const response = await request(url, {
      dispatcher,
      headers: { "user-agent": "patina-test" },
      ...(body && { method: "POST", body: JSON.stringify(body) }),
    });
    const text = await response.body.text();
    if (response.statusCode !== 200)
      throw new Error(`${url} responded with ${response.statusCode}: ${text}`);
    return text;
  };
  const stop = async (): Promise<void> => {
    for (const child of children) child.kill("SIGKILL");
    await Promise.all([...exits, dispatcher.destroy()]);
    rmSync(directory, { recursive: true, force: true });
  };
  const isUp = () =>
    Promise.all([
      call(`https://${acme}/dir`),
      call(`https://${management}/roots/0`),
      call(`http://${dnsManagement}/clear-a`, { host: "a" }),
    ]).then(
      () => true,
      () => false,
    );
  await until("Pebble is listening", isUp).catch(async (error: unknown) => {
    await stop();
    throw error;
  });
  return {
    config: {
      directory: `https://${acme}/dir`,
      ca_file: write("ca.pem", authority.certificatePem),
      eab: BINDING,
      profile: "classic",
      addresses: ["127.0.0.1"],
      dns_servers: [dnsServer ?? dns],
      ...(dnsServer === undefined && {
        dns_command: [process.execPath, write("hook.mjs", HOOK), `http://${dnsManagement}`],
      }),
    },
    listener: { cert: server.certificatePem, key: server.keyPem },
    root: await call(`https://${management}/roots/0`),
    dns: (command, body) => call(`http://${dnsManagement}/${command}`, body),
    setRenewalWindow(certificate, startMs, endMs) {
      const ariResponse = JSON.stringify({
        suggestedWindow: { start: new Date(startMs), end: new Date(endMs) },
      });
      return call(`https://${management}/set-renewal-info/`, { certificate, ariResponse });
    },
    stop,
  };
}

const HOOK = `const [url, action, host, value] = process.argv.slice(2);
const command = action === "present" ? "set-txt" : "clear-txt";
await fetch(url + "/" + command, { method: "POST", body: JSON.stringify({ host, value }) });`;
