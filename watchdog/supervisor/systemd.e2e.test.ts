/**
 * Tests the real supervisor under a fake service manager that passes it a socket. A replacement for
 * `systemd-notify` records the notifications.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { ServiceNotifier } from "./driver/service-notifier.ts";
import { EXIT, PERMANENT_EXIT_CODES } from "./exit-codes.ts";
import { openSupervised, type SupervisedEdge } from "./fixtures/supervised-edge.ts";

test("with an inherited socket, restarting the edge or the whole service refuses no connection", async () => {
  const edge = open({ socket: "http", env: {} });
  const before = await edge.info();
  await edge.line("edge-ready");
  const clients = edge.steadyClients(2);
  process.kill(before.pid, "SIGKILL");
  await edge.line("edge-ready", 2);
  // The service manager stops the supervisor and starts a new one.
  edge.child.kill("SIGUSR1");
  await edge.line("edge-ready", 3);
  expect((await edge.info()).pid).not.toBe(before.pid);
  expect(await clients.stop()).toBeGreaterThan(0);
  expect(edge.refused).toBe(0);
  expect(edge.lines.find(({ event }) => event === "listening")?.["msg"]).toContain("using");
});

test("the service manager is notified of start, reload, upgrade and stop, and receives keep-alives", async () => {
  const { env, notices, wait } = fakeNotify();
  const edge = open({ socket: "http", env: { ...env, WATCHDOG_USEC: "400000" } });
  const { pid } = await edge.info();
  await wait((all) => withoutKeepAlives(all).length > 0);
  const status = `STATUS=process ${pid} is serving`;
  expect(withoutKeepAlives(notices())[0]).toBe(`/run/notify READY=1 ${status}`);
  await wait((all) => all.includes("/run/notify WATCHDOG=1"));

  // The supervisor is the child of the service manager here.
  const supervisor = Number(readFileSync(join(edge.stateFolder, "supervisor.pid"), "utf8"));
  process.kill(supervisor, "SIGHUP");
  await wait((all) => withoutKeepAlives(all).length >= 3);
  const reloading = expect.stringMatching(/^\/run\/notify RELOADING=1 MONOTONIC_USEC=\d+$/);
  expect(withoutKeepAlives(notices()).slice(1)).toEqual([reloading, "/run/notify READY=1"]);

  process.kill(supervisor, "SIGUSR2");
  await edge.line("upgrade-done");
  await wait((all) => withoutKeepAlives(all).length >= 6);
  expect(withoutKeepAlives(notices())[3]).toEqual(reloading);
  expect(withoutKeepAlives(notices()).at(-1)).toContain("READY=1");

  edge.child.kill("SIGTERM");
  expect(await edge.ended).toMatchObject({ code: 0 });
  expect(withoutKeepAlives(notices()).at(-1)).toBe("/run/notify STOPPING=1");
});

test("the timeout is extended during a slow start or stop, while keep-alives continue", async () => {
  const { env, notices, wait } = fakeNotify();
  const log = createLogger({ level: "info", nowMs: () => 0, write: () => undefined });
  const notifier = new ServiceNotifier({ ...env, WATCHDOG_USEC: "100000" }, log, 20);
  onTestFinished(() => notifier.settle(LIMIT_MS));
  notifier.start();
  const more = "/run/notify EXTEND_TIMEOUT_USEC=60000";
  await wait((all) => all.filter((notice) => notice === more).length >= 2);
  notifier.notify("READY=1");
  await wait((all) => all.filter((notice) => notice.endsWith("WATCHDOG=1")).length >= 3);
  const sinceReady = notices().slice(notices().indexOf("/run/notify READY=1"));
  expect(sinceReady.filter((notice) => notice === more)).toEqual([]);

  notifier.notify("STOPPING=1");
  await wait((all) => all.lastIndexOf(more) > all.indexOf("/run/notify STOPPING=1"));
});

test("a socket with an unknown name is used if there is one listener, and rejected if there are several", async () => {
  const single = open({ socket: "patina.socket", env: {} });
  await single.info();
  const listen = ["http", "https"].map((name) => ({ name, host: "127.0.0.1", port: 0 }));
  const double = open({ socket: "patina.socket", env: {} }, { listen });
  expect(await double.ended).toMatchObject({ code: EXIT.config });
  const line = await double.line("listen-failed");
  expect(line["msg"]).toContain('a socket named "patina.socket"');
});

test("a failure to notify the service manager only logs a warning", async () => {
  const edge = open({ socket: "http", env: { NOTIFY_SOCKET: "/nowhere/notify" } });
  await edge.info();
  expect(await edge.line("notice-failed")).toMatchObject({ level: "warn" });
  await edge.info();
});

test("the example systemd units use the current socket names and exit codes", () => {
  const unit = (name: string): string =>
    readFileSync(new URL(`../../docs/examples/${name}`, import.meta.url), "utf8");
  const service = unit("patina.service");
  const codes = /^RestartPreventExitStatus=(.*)$/m.exec(service)?.[1]?.split(" ").map(Number);
  expect(codes).toEqual([...PERMANENT_EXIT_CODES].toSorted((one, other) => one - other));
  expect(service).toMatch(/^Type=notify$/m);
  expect(service).toMatch(/^NotifyAccess=all$/m);
  expect(unit("patina.socket")).toMatch(/^FileDescriptorName=http$/m);
});

/** Creates a fake `systemd-notify`, and returns an environment that has it on the PATH. */
function fakeNotify(): {
  readonly env: Readonly<Record<string, string>>;
  notices(): string[];
  wait(goal: (all: readonly string[]) => boolean): Promise<void>;
} {
  const folder = mkdtempSync(join(tmpdir(), "patina-notify-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const heard = join(folder, "heard");
  writeFileSync(heard, "");
  const script = `#!/bin/sh\necho "$NOTIFY_SOCKET $*" >> ${heard}\n`;
  writeFileSync(join(folder, "systemd-notify"), script, { mode: 0o755 });
  const notices = (): string[] => readFileSync(heard, "utf8").split("\n").filter(Boolean);
  return {
    env: { PATH: `${folder}:${process.env["PATH"]}`, NOTIFY_SOCKET: "/run/notify" },
    notices,
    async wait(goal) {
      while (!goal(notices())) await setTimeout(10);
    },
  };
}

function withoutKeepAlives(notices: readonly string[]): string[] {
  return notices.filter((notice) => !notice.endsWith("WATCHDOG=1"));
}

function open(
  service: { readonly socket: string; readonly env: NodeJS.ProcessEnv },
  supervisor: ConstructorParameters<typeof SupervisedEdge>[0] = {},
): SupervisedEdge {
  return openSupervised(supervisor, {}, {}, service);
}

const LIMIT_MS = 10_000;
