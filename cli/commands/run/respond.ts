/** `patina respond`: an HTTP server with a fixed response, which stands in for an app in trials. */
import { once } from "node:events";
import { createServer } from "node:http";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { usageError } from "../../errors.ts";
import { hostPort } from "#replica/config-fields.ts";
import { print } from "../../terminal/output.ts";

/** Serves until a signal terminates the process. */
export async function respond(
  text: string,
  { listen }: { readonly listen: string },
): Promise<void> {
  if (!hostPort.safeParse(listen).success)
    throw usageError(`--listen ${listen}: expected host:port, as in 127.0.0.1:3000`);
  const server = createServer((_request, response) => response.end(`${text}\n`));
  await once(server.listen(splitHostPort(listen)), "listening").catch((cause: unknown) => {
    throw usageError(`--listen ${listen}: ${errorText(cause)}`, { cause });
  });
  print(`Responding on http://${listen}. Press Ctrl-C to stop.`);
  await once(server, "close");
}
