/** Machines that are started by requests and stopped when idle, with real hosts and processes. */
import { once } from "node:events";
import { connect } from "node:net";
import { expect, test } from "vitest";
import { until } from "./asking-fixture.ts";
import type { HookedMachines } from "./autostart-fixture.ts";
import type { TestHost } from "./cluster-fixture.ts";

export interface AutostartHosts {
  /** Of one region; both have the hooks. */
  readonly worker: TestHost;
  readonly edge: TestHost;
  /** Of another region. */
  readonly farEdge: TestHost;
}

export function autostartSuite(machines: HookedMachines, hosts: () => AutostartHosts): void {
  test("requests from another region start a machine once; it stops when idle, and starts again", async () => {
    const { worker, farEdge } = hosts();
    // Its settings are in the other region's cluster, where the worker cannot read them.
    await publishApp(farEdge, "nap", { auto_stop_after_ms: "1s" });
    const checks = [{ service: "web", name: "up", type: "http", path: "/" }];
    await worker.put("/v1/machines/nap", { ...(await machines.create("nap")), checks });
    await farEdge.serves("nap.test", "syd");
    expect(machines.hooksOf("nap")).toEqual([]);
    const [close, ...answers] = await Promise.all([
      openRequest(farEdge, "nap.test"),
      farEdge.request("nap.test"),
      farEdge.request("nap.test"),
    ]);
    expect(answers.map(({ text }) => text)).toEqual(["nap", "nap"]);
    expect(machines.hooksOf("nap")).toEqual(["start"]);
    close();
    await reaches(worker, "nap", "stopped");
    const again = await farEdge.request("nap.test");
    expect(again.text).toBe("nap");
    expect(again.headers["x-pid"]).not.toBe(answers[0]?.headers["x-pid"]);
  });

  test("an open request and the minimum keep machines running, while a later one stops", async () => {
    const { worker, edge } = hosts();
    const wake = async (id: string, settings: object): Promise<() => void> => {
      await publishApp(worker, id, { auto_stop_after_ms: "1s", ...settings });
      await worker.put(`/v1/machines/${id}`, await machines.create(id));
      return await openRequest(edge, `${id}.test`);
    };
    const close = await wake("open", {});
    (await wake("last", { min_machines_running: 1 }))();
    (await wake("idle", { auto_stop_after_ms: "1500ms" }))();
    await reaches(worker, "idle", "stopped");
    expect(["open", "last"].map((id) => machines.hooksOf(id).at(-1))).toEqual(["start", "start"]);
    close();
  });

  test("when a machine does not start the next one does, also on the edge's own host", async () => {
    const { edge } = hosts();
    for (const [id, isBroken] of [
      ["pair-1", true],
      ["pair-2", false],
    ] as const) {
      await edge.put(`/v1/machines/${id}`, await machines.create(id, { app: "pair", isBroken }));
    }
    await publishApp(edge, "pair", {});
    await edge.routes("pair.test", "pair-2");
    expect(await edge.logged("autostart-failed")).toMatchObject({ machine: "pair-1" });
  });
}

async function publishApp(host: TestHost, app: string, more: object): Promise<void> {
  const settings = { auto_start_machines: true, wake_timeout_ms: "2m", ...more };
  await host.put(`/v1/apps/${app}`, { name: app, settings });
  await host.put(`/v1/hostnames/${app}.test`, { app });
}

/** Waits until a machine has begun an answer that never ends; the result gives it up. */
async function openRequest({ httpPort }: TestHost, host: string): Promise<() => void> {
  const opened = Promise.withResolvers<() => void>();
  await until(`${host} answers`, async () => {
    const socket = connect(httpPort, "127.0.0.1");
    socket.write(`GET /open HTTP/1.1\r\nhost: ${host}\r\n\r\n`);
    const isOpen = String(await once(socket, "data")).startsWith("HTTP/1.1 200");
    if (isOpen) opened.resolve(() => socket.resetAndDestroy());
    else socket.destroy();
    return isOpen;
  });
  return await opened.promise;
}

async function reaches(host: TestHost, id: string, state: string): Promise<void> {
  await until(`${id} is ${state}`, async () => {
    const { text } = await host.api("GET", `/v1/machines/${id}`);
    return (JSON.parse(text) as { state: string }).state === state;
  });
}
