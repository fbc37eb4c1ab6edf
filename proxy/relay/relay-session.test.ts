import { Duplex } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { FairLimit } from "#base/shared-memory/fair-limit.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { UpstreamSocket } from "../upstream/dial.ts";
import { RelaySession, SessionShare } from "./relay-session.ts";

test.each([
  ["closes", "restricted"],
  ["keeps", "worker"],
])("an edge %s the session of a %s host that leaves 2 MiB of frames unread", (result, role) => {
  const socket = new Duplex({ read: () => undefined, write: () => undefined });
  onTestFinished(() => void socket.destroy());
  const session = new RelaySession({
    side: "edge",
    socket: socket as unknown as UpstreamSocket,
    peer: { role, expiresAtMs: Infinity },
    share: new SessionShare(NODE_SOCKETS, FairLimit.own(1, 1)),
    onUnfit: () => undefined,
  });
  while (session.engine.output.length < 2 * 2 ** 20) session.engine.wakePeer();
  session.receive(Buffer.of(), 0);
  expect(socket.destroyed).toBe(result === "closes");
});
