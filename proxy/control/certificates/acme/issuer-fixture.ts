/** Creates issuers with in-memory stores, and serves their challenges on loopback as an edge does. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTlsServer, createSecureContext } from "node:tls";
import { callbackify } from "node:util";
import { afterAll, afterEach, beforeAll } from "vitest";
import { createLogger } from "#base/logger.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { acmeSection } from "../../../config/acme-section.ts";
import { Challenges } from "./challenges.ts";
import type { DnsTask, OrderTask } from "./core/types.ts";
import { DnsCheck } from "./dns-check.ts";
import { DnsChallenges } from "./dns/dns-challenges.ts";
import { DnsLookup } from "./dns/dns-lookup.ts";
import { Issuer } from "./issuer.ts";

/** Keys of the `[acme]` section. */
type Keys = { readonly directory: string } & Record<string, unknown>;

/** Starts the servers before the tests of a file. `served` has the challenges that they respond to. */
export function useIssuers() {
  const ports = { httpPort: 0, tlsPort: 0 };
  const served = new Set<Challenges>();
  const find = async <Found>(lookup: (challenges: Challenges) => Promise<Found | null>) =>
    (await Promise.all([...served].map(lookup))).find((found) => found !== null);
  const httpServer = createServer(({ headers, url = "" }, response) => {
    const hostname = headers.host?.split(":")[0] ?? "";
    const token = url.split("/").at(-1) ?? "";
    void find((one) => one.httpResponse(hostname, token)).then((text) =>
      response.writeHead(text ? 200 : 404).end(text),
    );
  });
  const SNICallback = callbackify(async (name: string) => {
    const found = await find((one) => one.alpnCertificate(name));
    return createSecureContext({ cert: found?.chain, key: found?.key });
  });
  const tlsServer = createTlsServer({ ALPNProtocols: ["acme-tls/1"], SNICallback }, (socket) =>
    socket.destroy(),
  );
  beforeAll(async () => {
    [ports.httpPort = 0, ports.tlsPort = 0] = await freePorts(2);
    await once(httpServer.listen(ports.httpPort, "127.0.0.1"), "listening");
    await once(tlsServer.listen(ports.tlsPort, "127.0.0.1"), "listening");
  });
  afterEach(() => served.clear());
  afterAll(() => {
    httpServer.close();
    tlsServer.close();
  });
  return { ports, served, issuerWith: (keys: Keys) => createIssuer(keys, served) };
}

function createIssuer(keys: Keys, served: Set<Challenges>) {
  const { store, writes, directory: stateFolder } = memoryCertificateStore();
  // With this `retry_ms`, the immediate retries follow within milliseconds.
  const config = acmeSection.parse({ check_dns: false, retry_ms: 60, ...keys });
  const logged: string[] = [];
  const write = (line: string): void => void logged.push(line);
  const log = createLogger({ level: "debug", nowMs: Date.now, write });
  const { signal } = new AbortController();
  const lookup = new DnsLookup(config.dns_servers, signal);
  const published = new Set<string>();
  const isPublished = async (names: readonly string[]) => names.some((name) => published.has(name));
  /** Each call returns the instance of a new process on the same host. */
  const startDnsChallenges = () =>
    new DnsChallenges({
      config,
      node: "edge-1",
      lookup,
      store,
      isPublished,
      stateFolder,
      signal,
      log,
    });
  const dnsChallenges = startDnsChallenges();
  const dnsCheck = new DnsCheck({ config, lookup, dnsChallenges });
  const checkDns = (hostname: string, purpose: DnsTask["purpose"] = "check") =>
    dnsCheck.check({ kind: "check-dns", hostname, purpose, needsCaa: true });
  const queryEdges = () => Promise.resolve(null);
  const challenges = new Challenges({ config, dns: dnsChallenges, queryEdges, signal });
  served.add(challenges);
  const issuer = new Issuer({ config, store, challenges, lookup, dnsChallenges, signal, log });
  const order = (hostname: string, task: Partial<OrderTask> = {}) =>
    issuer.order({
      kind: "order",
      hostname,
      ca: 0,
      failedValidations: 0,
      mayReplace: true,
      ...task,
    });
  const leafOf = async (hostname: string) =>
    new X509Certificate(Buffer.from((await store.get(hostname)).acme?.leaf ?? "", "base64"));
  return {
    issuer,
    challenges,
    store,
    writes,
    logged,
    order,
    leafOf,
    checkDns,
    published,
    startDnsChallenges,
  };
}
