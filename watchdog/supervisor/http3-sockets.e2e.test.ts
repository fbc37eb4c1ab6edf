import { type Socket, createSocket } from "node:dgram";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { success } from "#base/result.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { socketsPassed } from "./held-sockets.ts";
import { type Http3Lease, Http3Sockets } from "./http3-sockets.ts";

test("a restarted process gets the active set, and each upgrade gets the next unused set", async () => {
  const { lease } = await openSockets(2);
  const first = lease(false);
  const second = lease(true);
  expect([first, second, lease(false)].map(firstIndexOf)).toEqual([0, 2, 0]);
  second.activate();
  expect([lease(false), lease(true)].map(firstIndexOf)).toEqual([2, 4]);
});

test("an upgrade skips a set whose process is still draining", async () => {
  const { lease } = await openSockets(64);
  lease(false);
  const indexes = Array.from({ length: 5 }, () => {
    const next = lease(true);
    next.activate();
    next.release();
    return firstIndexOf(next);
  });
  expect(indexes).toEqual([64, 128, 192, 64, 128]);
});

test("no set is free for an upgrade until one of the processes that have them exits", async () => {
  const { sockets, lease } = await openSockets(64);
  const [oldest] = [lease(false), lease(true), lease(true), lease(true)];
  expect(sockets.isFull).toBe(true);
  oldest.release();
  expect(sockets.isFull).toBe(false);
  expect(firstIndexOf(lease(true))).toBe(0);
});

test("the sockets never join another process's group, and are opened once the port is free", async () => {
  const { port, lease } = await openSockets(1);
  const other: Socket = createSocket({ type: "udp4", reusePort: true });
  other.bindSync({ address: "127.0.0.1", port });
  expect(lease(false).grant).toEqual({ problem: expect.stringContaining("the port is in use") });
  await once(other.close(), "close");
  expect(lease(true).grant).toHaveProperty("fds");
});

test("the port is freed only when no process has a set", async () => {
  const { port, sockets, lease } = await openSockets(1);
  const only = lease(false);
  sockets.closeIfUnused();
  expect(isBound(port)).toBe(true);
  only.release();
  sockets.closeIfUnused();
  expect(isBound(port)).toBe(false);
});

test("the service manager may pass sockets named http3 only if there is an HTTPS listener", () => {
  const http = { name: "http", host: "127.0.0.1", port: 80 };
  const service = {
    LISTEN_PID: String(process.pid),
    LISTEN_FDS: "3",
    LISTEN_FDNAMES: "http3:https:http3",
  };
  const passed = socketsPassed([http, { ...http, name: "https" }], service);
  expect(passed.ok && Object.fromEntries(passed.value)).toEqual({ https: [4], http3: [3, 5] });
  expect(socketsPassed([http], service)).toEqual({
    ok: false,
    error: expect.stringContaining('named "http3"'),
  });
});

async function openSockets(threads: number) {
  const [port = 0] = await freePorts(1);
  const address = success({ host: "127.0.0.1", port, ipv6Only: false });
  const sockets = new Http3Sockets({ address, threads, passed: [] });
  const open = new Set<Http3Lease>();
  onTestFinished(() => {
    for (const one of open) one.release();
    sockets.closeIfUnused();
  });
  const lease = (isUpgrade: boolean): Http3Lease => {
    const leased = sockets.lease({ isUpgrade });
    const release = (): void => {
      open.delete(tracked);
      leased.release();
    };
    const tracked = { ...leased, release };
    open.add(tracked);
    return tracked;
  };
  return { port, sockets, lease };
}

function firstIndexOf({ grant }: Http3Lease): number | string {
  return "problem" in grant ? grant.problem : grant.firstIndex;
}

function isBound(port: number): boolean {
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  return readFileSync("/proc/net/udp", "latin1").includes(`: ${address} `);
}
