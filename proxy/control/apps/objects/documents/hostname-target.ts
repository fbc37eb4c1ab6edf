/** Converts between the `service` and `tcp` fields of a hostname document and the stored `service` column. */
import { isBroadPattern } from "#base/net/hostname-patterns.ts";
import {
  decodeTcpService,
  encodeTcpService,
  isPortClaim,
  type TcpMode,
} from "#model/rows/tcp-claims.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";

interface HostnameBody {
  readonly app: string;
  readonly service: string | null;
  readonly tls?: string | null | undefined;
  readonly tcp?: TcpMode | null | undefined;
}

/** Lists the fields that contradict each other, or the kind of name that `id` is. */
export function targetProblems(id: string, { service, tcp, tls }: HostnameBody): string[] {
  const problems: string[] = [];
  const isPort = isPortClaim(id);
  if ((isPort || tcp) && service === null)
    problems.push(
      "service: missing; allowed: the name of the TCP service that receives the connections",
    );
  for (const [field, value] of Object.entries({ tcp, tls })) {
    if (isPort && value)
      problems.push(
        `${field}: found "${value}"; allowed: no value, because a port relays bytes unchanged`,
      );
  }
  const needsCertificate = tls === "auto" || tls === "internal";
  if (tcp === "passthrough" && needsCertificate)
    problems.push(
      `tls: found "${tls}"; allowed: "off", because with passthrough the machine has the certificate`,
    );
  if (isBroadPattern(id) && needsCertificate)
    problems.push(
      `tls: found "${tls}"; allowed: "off", because no certificate covers several labels; publish the names that need one, or *.name`,
    );
  return problems;
}

/**
 * Returns the service's name together with its app. A replica that lacks the column may move the hostname
 * to another app without clearing the service, and the stored app reveals that.
 */
export function storedServiceOf(id: string, { app, service, tcp }: HostnameBody): string | null {
  if (service === null) return null;
  const mode = isPortClaim(id) ? "terminate" : tcp;
  return `${app}/${mode ? encodeTcpService({ mode, name: service }) : service}`;
}

/** Returns the API's fields. The service is null if there is none or it belongs to another app. */
export function printTarget({ id, appId, service }: HostnameDocument): {
  readonly service: string | null;
  readonly tcp?: TcpMode;
} {
  const name = service?.startsWith(`${appId}/`) ? service.slice(appId.length + 1) : service;
  if (!name || name.includes("/")) return { service: null };
  const tcp = decodeTcpService(name);
  if (tcp === null) return { service: name };
  return isPortClaim(id) ? { service: tcp.name } : { service: tcp.name, tcp: tcp.mode };
}
