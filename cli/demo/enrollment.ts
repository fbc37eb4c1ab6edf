/** Creates the demo's CAs and the certificates of its hosts, as `patina init` and `patina join` would. */
import { join } from "node:path";
import { PatinaError } from "#base/errors.ts";
import { signerSection } from "#proxy/config/enrollment-sections.ts";
import { Rejection } from "#proxy/control/hosts/enrollment/protocol.ts";
import { Signer } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import { addressesOf } from "../enrollment/host-config.ts";
import { generateHostKeys, keyRequestsOf, writeCredentials } from "../enrollment/host-files.ts";
import { CA_DIRECTORY, type Host, loopback, signerAmong } from "./host-config.ts";

export async function enrollHosts(hosts: readonly Host[]): Promise<void> {
  const first = signerAmong(hosts);
  const signer = new Signer({
    config: signerSection.parse({
      addr: loopback(first.signerPort),
      ca_dir: join(first.folder, CA_DIRECTORY),
    }),
    own: { region: first.place.region, gossip: { bootstrap: [] }, globalGossip: null },
    nowMs: () => Date.now(),
  });
  await signer.directory.initialize({ isPerRegion: true });
  await signer.directory.createEdgeKey();
  for (const region of new Set(hosts.map(({ place }) => place.region)))
    await signer.directory.addRegion(region);
  for (const { name, kind, place, folder, gossipPort, globalGossipPort } of hosts) {
    const keys = await generateHostKeys();
    const addresses = {
      ...addressesOf(IP, []),
      "gossip.addr": loopback(gossipPort),
      "global.gossip.addr": loopback(globalGossipPort),
    };
    const admission = { name, role: kind, region: place.region, ip: IP };
    const grant = await signer.admitSigner(admission, keyRequestsOf(keys, addresses));
    if (grant instanceof Rejection)
      throw new PatinaError("DEMO_FAILED", `${name} cannot join: ${grant.message}`);
    await writeCredentials(folder, keys, grant);
  }
}

const IP = "127.0.0.1";
