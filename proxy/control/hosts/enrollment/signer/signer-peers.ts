/** Exchanges the list of joined and removed hosts with another signing host. */
import type { CaDirectory } from "./ca-directory.ts";
import type { HostRegistry } from "./host-registry.ts";
import { encodeHostList, hostList } from "../protocol.ts";
import { issueSignerCertificate } from "./signer-certificates.ts";
import { callSigner } from "../signer-client.ts";

/** Sends the local list to the signer at `address` and merges its list. Rejects like `callSigner`. */
export async function exchangeHosts(
  address: string,
  { directory, hosts }: { readonly directory: CaDirectory; readonly hosts: HostRegistry },
  signal?: AbortSignal,
): Promise<void> {
  const { current } = await directory.root();
  const client = await issueSignerCertificate(current, "client");
  const theirs = await callSigner(
    { address, authority: current.certificate, client, signal },
    { path: "/v1/hosts", body: encodeHostList(await hosts.list()), response: hostList },
  );
  await hosts.merge(theirs);
}
