/** Tests a service of an outbound-only host for `patina explain`, without sending application data. */
import { once } from "node:events";
import { connect, type IncomingHttpHeaders } from "node:http2";
import type { Duplex } from "node:stream";
import { type NamedService, requestFieldsOf, requestTextOf, statusFrom } from "../protocol.ts";
import { connectToHost, probeHost } from "./hub-client.ts";

/** Like `probeRelay`, for a host that has dialled this edge. */
export async function probeOutbound(
  { stateFolder, name }: { readonly stateFolder: string; readonly name: string },
  service: NamedService,
  inspect?: (stream: Duplex) => Promise<unknown>,
): Promise<string | null> {
  const isAlive = (await probeHost(stateFolder, name)) !== null;
  const found = isAlive ? await connectToHost(stateFolder, name) : null;
  if (found === null) return "RELAY_NO_SESSION";
  const session = connect("http://localhost", {
    createConnection: () => found.socket,
    settings: { enablePush: false },
  });
  try {
    // Node encodes header values as Latin-1.
    const text = Buffer.from(requestTextOf(service)).toString("latin1");
    const stream = session.request(requestFieldsOf(text));
    const status = await new Promise<string>((resolve) => {
      for (const source of [session, stream]) source.on("error", () => resolve("RELAY_CLOSED"));
      stream.on("close", () => resolve("RELAY_CLOSED"));
      once(stream, "response", { signal: AbortSignal.timeout(TIMEOUT_MS) }).then(
        ([fields]) => resolve(statusFrom((key) => String((fields as IncomingHttpHeaders)[key]))),
        () => resolve("EHOSTUNREACH"),
      );
    });
    if (status !== "OK") return status;
    await inspect?.(stream);
    return null;
  } finally {
    session.destroy();
  }
}

const TIMEOUT_MS = 4_000;
