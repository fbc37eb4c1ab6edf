/** Opens a TLS connection to a member's uplink port. */
import { readFile } from "node:fs/promises";
import { connect, createSecureContext, type TLSSocket } from "node:tls";
import { splitHostPort } from "#base/net/host-port.ts";
import { stableSourceFor } from "#base/net/stable-address.ts";
import { connectOutbound } from "../../../sockets/outbound-socket.ts";
import type { UplinkConfig } from "../../../config/uplink-section.ts";

export type ClientFiles = Omit<UplinkConfig, "members">;

/** Resolves before the handshake. It reads the files each time, because renewal replaces them. */
export async function connectToMember(
  address: string,
  protocol: string,
  { files, signal }: { readonly files: ClientFiles; readonly signal: AbortSignal },
): Promise<TLSSocket> {
  const { ca_file, cert_file, key_file, outbound_only, proxy } = files;
  const [ca, cert, key] = await Promise.all([ca_file, cert_file, key_file].map((f) => readFile(f)));
  const secureContext = createSecureContext({ ca, cert, key, minVersion: "TLSv1.3" });
  const place = splitHostPort(address);
  // The member compares the source address with the one in this host's certificate.
  const localAddress = outbound_only ? undefined : await stableSourceFor(place);
  signal.throwIfAborted();
  const socket = outbound_only ? await connectOutbound(place, { signal, proxy }) : undefined;
  const options = { ...place, localAddress, socket, secureContext, ALPNProtocols: [protocol] };
  return connect(options).setNoDelay(true);
}
