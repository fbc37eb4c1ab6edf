/**
 * Gives the interop tests access to external programs, and skips a test whose program is missing.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { inject, onTestFinished, type TestContext } from "vitest";
import { endProcess } from "#bench/support/local-cluster.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "../../support/request-fixture.ts";

/** The path of a program, or the reason why it is missing and how to install it. */
export type Peer = { readonly path: string } | { readonly missing: string };

export type PeerName =
  | "grpc-go client"
  | "grpc-go server"
  | "go-peer"
  | "h2spec"
  | "curl"
  | "nghttp"
  | "h2load"
  | "nghttpd"
  | "nginx"
  | "chromium";

export type Peers = Readonly<Record<PeerName, Peer>>;

declare module "vitest" {
  interface ProvidedContext {
    peers: Peers;
  }
}

/** Returns the path of a program, or skips the current test. */
export function need(name: PeerName, context: Pick<TestContext, "skip">): string {
  const peer = inject("peers")[name];
  return "path" in peer ? peer.path : context.skip(`needs ${name}: ${peer.missing}`);
}

/** Starts a server for the current test on a free port, and returns that port once it accepts connections. */
export async function startServer(
  commandFor: (port: string) => readonly string[],
): Promise<number> {
  const [port = 0] = await freePorts(1);
  const [program = "", ...args] = commandFor(String(port));
  const child = spawn(program, args, { stdio: ["ignore", "ignore", "pipe"] });
  onTestFinished(() => endProcess(child));
  let errors = "";
  child.stderr.on("data", (bytes: Buffer) => (errors += bytes.toString()));
  await until(`${program} listens`, async () => {
    if (child.exitCode !== null)
      throw new Error(`${program} exited with ${child.exitCode}: ${errors}`);
    const socket = connect(port, "127.0.0.1");
    await once(socket, "connect");
    socket.destroy();
    return true;
  });
  return port;
}
