/** Runs HAProxy, and applies each change immediately through its runtime API. */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { PROXY_CORE } from "../proxy/pinning.ts";
import { start } from "../proxy/programs.ts";
import { fillTemplate, type Stage } from "./stage.ts";
import { hostnameOf, ipOf, nameOf, type PlatformProxy } from "./workload.ts";

export async function startHaproxy(stage: Stage): Promise<PlatformProxy> {
  const { stack } = stage.context;
  const folder = join(stage.folder, "haproxy");
  mkdirSync(join(folder, "certificates"), { recursive: true });
  for (const [app, { chainPem, keyPem }] of stage.certificates.byApp.entries()) {
    writeFileSync(join(folder, "certificates", `${hostnameOf(app)}.pem`), chainPem + keyPem);
  }
  const apps = Array.from({ length: stage.apps }, (_, app) => app);
  const hosts = apps.map((app) => `${hostnameOf(app)} ${nameOf(app)}\n`);
  writeFileSync(join(folder, "hosts.map"), hosts.join(""));
  const backends = apps
    .map((app) => `backend ${nameOf(app)}\n  server machine ${stage.addressOf(app)}\n`)
    .join("");
  const [port = 0, tlsPort = 0] = await freePorts(2);
  const file = join(folder, "haproxy.cfg");
  writeFileSync(file, fillTemplate("platform-haproxy.cfg", { folder, port, tlsPort, backends }));
  const script = 'exec haproxy -db -f "$1" > "$2"';
  const command = ["sh", "-c", script, "sh", file, join(folder, "access.log")];
  const child = start(command, { stack, cores: PROXY_CORE });

  let session: Promise<(command: string) => Promise<string>> | undefined;
  const move = async (app: number, machine: number): Promise<void> => {
    const call = await (session ??= openSession(join(folder, "admin.sock"), stack));
    const reply = await call(`set server ${nameOf(app)}/machine addr ${ipOf(machine)}`);
    if (!reply.includes("IP changed")) throw new Error(`HAProxy responded with "${reply}"`);
  };
  return { pid: child.pid ?? 0, port, tlsPort, move };
}

/** Opens an interactive session, in which all commands share one connection. */
async function openSession(
  path: string,
  stack: AsyncDisposableStack,
): Promise<(command: string) => Promise<string>> {
  const socket = connect(path).setEncoding("utf8");
  stack.defer(() => void socket.destroy());
  await once(socket, "connect");
  const waiting: PromiseWithResolvers<string>[] = [];
  let input = "";
  socket.on("data", (text: string) => {
    const replies = (input + text).split(PROMPT);
    input = replies.pop() ?? "";
    for (const reply of replies) waiting.shift()?.resolve(reply);
  });
  socket.on("error", (error) => {
    for (const { reject } of waiting.splice(0)) reject(error);
  });
  const call = (command: string): Promise<string> => {
    const reply = Promise.withResolvers<string>();
    waiting.push(reply);
    socket.write(`${command}\n`);
    return reply.promise;
  };
  await call("prompt");
  return call;
}

const PROMPT = "\n> ";
