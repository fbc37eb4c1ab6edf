/** Presents each kind of good and bad certificate at all five entrances of one running edge. */
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  X509Certificate,
} from "node:crypto";
import { connect, type ConnectionOptions } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { signIdentity } from "#proxy/control/hosts/enrollment/host-identity.ts";
import { hostUriOf, type Role } from "#proxy/control/hosts/enrollment/protocol.ts";
import { recordOf } from "#proxy/control/hosts/enrollment/record-fixture.ts";
import { issueRestrictedCertificate } from "#proxy/control/hosts/enrollment/signer/restricted-certificate.ts";
import { UPLINK_PROTOCOL } from "#proxy/control/hosts/uplink/messages.ts";
import { RELAY_SERVER_NAME, STATUSES } from "#proxy/relay/protocol.ts";
import { statementOf } from "#proxy/removals/removal-fixture.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { signRemoval } from "#proxy/removals/removal.ts";
import { signerNameOf } from "#proxy/tls/host-verifier.ts";
import { probeHandshake } from "#replica/driver/certificates/certificate-probe.ts";
import {
  type CertificatePems,
  certifyKey,
  createCertificateAuthority,
} from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { transportCertificates } from "#replica/driver/certificates/transport-certificates.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const ENTRANCES = ["gossip", "gateway", "relay", "uplink", "signer"] as const;
type Entrance = (typeof ENTRANCES)[number];

/** The ways in which a certificate differs from a valid one of the role that the entrance serves. */
interface Variation {
  readonly isMissing?: true;
  readonly role?: Role | "hand-made";
  readonly isForeign?: true;
  /** Days since it was issued. It is valid for 90. */
  readonly ageDays?: number;
  readonly key?: KeyObject;
  readonly name?: string;
  /** Copies a restricted host's name into a certificate that the CA issues for that key or another. */
  readonly copiedTo?: "same key" | "other key";
}

const REMOVED_KEY = createKey();

const CASES: [string, Variation, Entrance[]][] = [
  ["a valid certificate", {}, [...ENTRANCES]],
  ["no certificate", { isMissing: true }, []],
  ["a certificate from another cluster", { isForeign: true }, []],
  ["a certificate that is not valid yet", { ageDays: -1 }, ["signer"]],
  ["a certificate that expired yesterday", { ageDays: 91 }, ["signer"]],
  ["a certificate that expired 31 days ago", { ageDays: 121 }, []],
  ["a removed host", { key: REMOVED_KEY }, []],
  ["an edge", { role: "edge" }, ["gossip", "gateway", "relay", "signer"]],
  ["a worker host", { role: "worker" }, ["gossip", "signer"]],
  ["a restricted host", { role: "restricted" }, ["uplink", "signer"]],
  ["a hand-made certificate", { role: "hand-made" }, ["gossip", "gateway"]],
  [
    "a restricted host whose certificate chains to the CA",
    { role: "restricted", copiedTo: "same key" },
    ["uplink", "signer"],
  ],
  ["a restricted host's name on another key", { role: "restricted", copiedTo: "other key" }, []],
];

let platform: Platform;
let edge: PatinaProcess;
let directory: CaDirectory;
let hosts = 0;

beforeAll(async () => {
  const flags = ["--set=relay.mode=on", `--set=api.authz.bearer-token=${"0".repeat(32)}`];
  platform = await Platform.createPlain(
    "--cluster-per-region",
    ...flags,
    ...(await freePortFlags()),
  );
  await platform.stopSigner("first");
  directory = new CaDirectory(platform.path("first", "ca"));
  const { keyPem, pin } = (await directory.ofRegion("ams"))!.current;
  const statement = statementOf("removed", { keys: [pinOf(createPublicKey(REMOVED_KEY))] });
  const removal = await signRemoval(statement, [{ pin, privateKey: createPrivateKey(keyPem) }]);
  await storeRemovals(platform.path("first", "state"), [removal]);
  const config = platform.path("first", "../patina.toml");
  edge = startPatina(["run", "--config", config], { env: TOLERANT_CONFIG });
  await until("the edge is ready", () => edge.output.stderr.includes("edge-ready"));
  for (const entrance of ENTRANCES)
    await until(`the ${entrance} is open`, async () =>
      accepts(entrance, await issue(entrance, {})),
    );
}, 120_000);

afterAll(async () => {
  await edge.end();
  await platform[Symbol.asyncDispose]();
}, 120_000);

test.each(CASES)(
  "%s is accepted only by the expected entrances",
  async (_title, variation, expected) => {
    const accepting: Entrance[] = [];
    for (const entrance of ENTRANCES)
      if (await accepts(entrance, await issue(entrance, variation))) accepting.push(entrance);
    expect(accepting).toEqual(expected);
  },
);

test.each(ENTRANCES)(
  "the %s rejects a host whose name a later host has taken",
  async (entrance) => {
    const predecessor = await issue(entrance, { name: "first" });
    // The gateway and the relay learn the result after the first handshake.
    await until("it is rejected", async () => !(await accepts(entrance, predecessor)));
    expect(await accepts(entrance, await issue(entrance, {}))).toBe(true);
  },
);

/** Issues a client certificate for a new key, as a signer would, apart from the variation. */
async function issue(entrance: Entrance, variation: Variation): Promise<CertificatePems | null> {
  if (variation.isMissing) return null;
  const { role = entrance === "uplink" ? "restricted" : "edge", ageDays = 0 } = variation;
  const { key = createKey(), name = `host-${(hosts += 1)}` } = variation;
  const own = await (entrance === "gateway" ? directory.global() : directory.ofRegion("ams"));
  const nowMs = Date.now() - ageDays * DAY_MS;
  const ca = variation.isForeign ? await createCertificateAuthority({ nowMs }) : own!.current;
  const publicKey = createPublicKey(key);
  const keyPem = key.export({ type: "pkcs8", format: "pem" });
  const request = { nowMs, validityDays: 90, usage: "client" } as const;
  if (role === "hand-made")
    return { keyPem, certificatePem: await certifyKey(ca, publicKey, { ...request, names: [] }) };
  const spki = publicKey.export({ type: "spki", format: "der" }).toString("base64");
  const cluster = { address: "127.0.0.1:9", publicKey: spki };
  const record = { ...recordOf(name, 1), id: pinOf(publicKey), role, cluster, addressedAtMs: 1 };
  const terms = { ...request, comment: signIdentity(record, ca.keyPem) };
  let uri = hostUriOf(record);
  if (role === "restricted") {
    const identity = { name, region: "ams", pool: null, ip: "127.0.0.1" };
    const vouched = variation.copiedTo === "other key" ? createPublicKey(createKey()) : publicKey;
    const certificatePem = await issueRestrictedCertificate(ca, vouched, identity, terms);
    if (variation.copiedTo === undefined) return { keyPem, certificatePem };
    uri = new X509Certificate(certificatePem).subjectAltName!.slice("URI:".length);
  }
  const names = [{ type: "url", value: uri }] as const;
  return { keyPem, certificatePem: await certifyKey(ca, publicKey, { ...terms, names }) };
}

async function accepts(entrance: Entrance, client: CertificatePems | null): Promise<boolean> {
  const { gossip, global, signer } = platform.config("first");
  switch (entrance) {
    case "gossip": {
      const certificates = { ...transportCertificates(gossip), client };
      const options = { certificates, actorId: crypto.randomUUID(), foreignClusterId: 999 };
      const failure = await probeHandshake(gossip.addr, {
        ...options,
        addonPath: http3AddonPath(),
      });
      return failure === null;
    }
    case "gateway": {
      const request = "GET / HTTP/1.1\r\nhost: none.test\r\n\r\n";
      return (await exchange(global!.gateway.addr, client, {}, request)).startsWith("HTTP/1.1 ");
    }
    case "relay": {
      const greeting = await exchange(gossip.addr, client, { servername: RELAY_SERVER_NAME });
      return STATUSES[greeting.charCodeAt(0)] === "OK";
    }
    case "uplink": {
      const options = { ALPNProtocols: [UPLINK_PROTOCOL] };
      return (await exchange(gossip.addr, client, options)).includes('"offer"');
    }
    case "signer": {
      const servername = signerNameOf((await directory.root()).current.pin);
      const request = "POST /v1/renew HTTP/1.1\r\nhost: signer\r\ncontent-length: 2\r\n\r\n{}";
      const response = await exchange(signer!.addr, client, { servername }, request);
      expect(response).not.toMatch(/^HTTP\/1.1 5/);
      return response.startsWith("HTTP/1.1 200");
    }
  }
}

let connections = 0;

/** Returns the first bytes that a server sends, or "" if it closes the connection instead. */
async function exchange(
  address: string,
  client: CertificatePems | null,
  options: ConnectionOptions,
  request = "",
): Promise<string> {
  // The uplink and the signer limit the handshakes of each address.
  const localAddress = `127.0.0.${2 + ((connections += 1) % 250)}`;
  const route = { ...splitHostPort(address), localAddress, rejectUnauthorized: false };
  const pems = client && { cert: client.certificatePem, key: client.keyPem };
  const socket = connect({ ...route, ...pems, ...options });
  const { promise, resolve } = Promise.withResolvers<string>();
  socket.on("data", (bytes: Buffer) => resolve(bytes.toString("latin1")));
  for (const event of ["error", "close"]) socket.on(event, () => resolve(""));
  socket.write(request);
  return await promise.finally(() => socket.destroy());
}

function createKey(): KeyObject {
  return generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey;
}
