/**
 * Simulates idle outbound-only hosts: `node idle-hosts.ts EDGE_CONFIG COUNT`. Three lines of input make it create
 * the certificates, open the sessions and open the uplinks. It prints a line after each step.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { performServerHandshake } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "node:tls";
import { splitHostPort } from "#base/net/host-port.ts";
import { NO_ADDRESS } from "#model/rows/grants.ts";
import { configOf } from "#cli/commands/client/targets.ts";
import { createRestrictedCredentials } from "#proxy/control/hosts/enrollment/signer/restricted-credentials-fixture.ts";
import { SimulatedHost } from "#proxy/control/hosts/uplink/host-fixture.ts";
import { OUTBOUND_SERVER_NAME } from "#proxy/relay/protocol.ts";

type Credentials = Awaited<ReturnType<typeof createRestrictedCredentials>>;

const CONCURRENCY = 8;
const UPLINK_ATTEMPTS = 100;
const { gossip, signer } = configOf({ config: process.argv[2]! });
const member = gossip.external_addr ?? gossip.addr;
const ca = readFileSync(gossip.tls!.ca_file!, "utf8");
const authority = { certificatePem: ca, keyPem: readFileSync(`${signer!.ca_dir}/ca.key`, "utf8") };
const hosts: Credentials[] = [];

await runStep(async (at) => {
  const identity = { name: `idle-${at}`, region: "ams", pool: null, ip: NO_ADDRESS };
  hosts[at] = await createRestrictedCredentials(authority, identity);
});
await runStep((at) => openSession(hosts[at]!));
await runStep((at) => openUplink(hosts[at]!));

async function runStep(forHost: (at: number) => Promise<void>): Promise<void> {
  await once(process.stdin, "data");
  const left = Array.from({ length: Number(process.argv[3]) }).keys();
  const work = async (): Promise<void> => {
    for (const at of left) await forHost(at);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  process.stdout.write("done\n");
}

async function openSession({ certificatePem: cert, keyPem: key }: Credentials): Promise<void> {
  const names = { servername: OUTBOUND_SERVER_NAME, ALPNProtocols: ["h2"] };
  const socket = connect({
    ...splitHostPort(member),
    ...names,
    cert,
    key,
    rejectUnauthorized: false,
  });
  await once(socket.on("close", failOnClose), "secureConnect");
  const session = performServerHandshake(socket).on("stream", (stream) => {
    stream.respond({ ":status": 200 });
    stream.resume().end(JSON.stringify({ instance: "1", isRetiring: false }));
  });
  await once(session, "stream");
}

/** Retries, because a member limits the rate of handshakes. */
async function openUplink(credentials: Credentials): Promise<void> {
  for (let attempt = 0; attempt < UPLINK_ATTEMPTS; attempt += 1) {
    const host = new SimulatedHost({ member, ca, credentials });
    if (await host.accepted) {
      host.socket.on("close", failOnClose);
      return host.send({ kind: "listed" });
    }
    await sleep(200);
  }
  throw new Error("the edge does not accept the uplink");
}

function failOnClose(): never {
  throw new Error("the edge has closed the connection of an idle host");
}
