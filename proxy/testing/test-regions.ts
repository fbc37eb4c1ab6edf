/**
 * Runs two data planes on the test's thread. One reaches the app `a` through the other's gateway.
 */
import { join } from "node:path";
import { ROOM, tableRowsOf } from "#routing/regions/global-rows.ts";
import { hostnameRow, rowOf } from "#routing/rows-fixture.ts";
import { TestCertificates } from "./test-certificates.ts";
import { TestEdge } from "./test-edge.ts";
import type { TestStack } from "./test-stack.ts";

type OtherSections = Parameters<typeof TestEdge.start>[2];
type ProxySection = Parameters<typeof TestEdge.start>[1];

/** Starts `near` in `syd` and `far` in `ams`. The caller publishes the machines on `far`. */
export async function startRegions(
  stack: TestStack,
  proxy: { readonly near?: ProxySection; readonly far?: ProxySection } = {},
  sections: { readonly near?: OtherSections; readonly far?: OtherSections } = {},
) {
  const certificates = await TestCertificates.create();
  stack.defer(() => certificates.remove());
  const [server, client] = [certificates.files("server"), certificates.files("client")];
  const ca_file = join(certificates.folder, "ca.pem");
  certificates.replace(ca_file, certificates.authority);
  const serverPems = await certificates.issue([], 90, ["127.0.0.1"]);
  const clientPems = await certificates.issueClient();
  for (const [files, pems] of [
    [server, serverPems],
    [client, clientPems],
  ] as const) {
    certificates.replace(files.cert_file, pems.certificatePem);
    certificates.replace(files.key_file, pems.keyPem);
  }
  const global = {
    gossip: { tls: { ...server, ca_file, client } },
    gateway: { addr: "127.0.0.1:0" },
  };
  const far = await TestEdge.start(stack, proxy.far, { ...sections.far, global });
  const near = await TestEdge.start(stack, proxy.near, {
    ...sections.near,
    global,
    replica: { node: "near", region: "syd" },
  });
  const gatewayPort = far.portByListener.get("gateway") ?? 0;
  const rows = [
    hostnameRow(),
    rowOf("patina_regions", ["ams"], { region: "ams", state: "in" }),
    rowOf("patina_gateways", ["edge"], {
      region: "ams",
      state: "ready",
      address: `127.0.0.1:${gatewayPort}`,
    }),
    rowOf("patina_region_apps", ["a", "ams"], { app_id: "a", region: "ams", room: ROOM.some }),
  ];
  near.apply(rows.flatMap((row) => tableRowsOf(row, "syd")));
  return { near, far, global, gatewayPort, certificates, caFile: ca_file, clientFiles: client };
}
