/** Delays a connection to this edge's dashboard, whose socket opens after the edge has begun to serve. */
import { connect } from "node:net";
import type { HostDial } from "../../upstream/host-dialer.ts";

/** Calls `dial` once the socket accepts a connection. The request's connect timeout cancels the wait. */
export function awaitDashboard(path: string, events: HostDial, dial: () => void): void {
  let timer: NodeJS.Timeout | undefined;
  let isWaiting = true;
  const probe = (): void => {
    const socket = connect(path);
    socket.on("error", () => {
      if (isWaiting) timer = setTimeout(probe, RETRY_MS);
    });
    socket.on("connect", () => {
      socket.destroy();
      if (!isWaiting) return;
      isWaiting = false;
      dial();
    });
  };
  events.cancel = () => {
    isWaiting = false;
    clearTimeout(timer);
  };
  // This extends the timeout of one attempt to the total one.
  events.mayBeLate = () => isWaiting;
  probe();
}

const RETRY_MS = 100;
