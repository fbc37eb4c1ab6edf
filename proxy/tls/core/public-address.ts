/** Infers which address a client has dialed, for an edge behind NAT or a load balancer. */
import { clientAddress } from "../../sockets/core/client-address.ts";

/**
 * Returns a function from a local address to the platform's public address of the same IP version. Its result
 * is undefined unless `addresses`, the value of `acme.addresses`, has exactly one such address.
 */
export function publicAddressFinder(
  addresses: readonly string[],
): (localAddress: string) => string | undefined {
  const ipv4 = soleAddressIn(
    addresses.filter((text) => !text.includes(":")),
    /\/32$/,
  );
  const ipv6 = soleAddressIn(
    addresses.filter((text) => text.includes(":")),
    /\/128$/,
  );
  return (localAddress) => (localAddress.includes(":") ? ipv6 : ipv4);
}

function soleAddressIn(entries: readonly string[], fullPrefix: RegExp): string | undefined {
  const address = entries.length === 1 ? entries[0]?.replace(fullPrefix, "") : undefined;
  return address === undefined || address.includes("/") ? undefined : clientAddress(address);
}
