/** The TCP health check, which passes if a connection can be established. */
import { connect } from "node:net";
import { errorText } from "#base/errors.ts";
import type { CheckProbe } from "./check-probe.ts";

/** Returns null if the port accepts a connection, or else the error. Stops when `signal` aborts. */
export function probeTcp({ host, port }: CheckProbe, signal: AbortSignal): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, signal });
    socket.on("error", (error) => resolve(errorText(signal.aborted ? signal.reason : error)));
    socket.on("connect", () => {
      resolve(null);
      socket.destroy();
    });
  });
}
