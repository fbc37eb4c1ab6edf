/** Tests starting machines on demand and stopping idle ones, with real hosts and processes. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { type TestResponse, get, send, until } from "../../support/request-fixture.ts";
import type { HookedMachines } from "../../support/autostart-fixture.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";

interface AutostartHosts {
  /** `worker` and `edge` are in the same region, and both have the autostart hooks configured. */
  readonly worker: TestHost;
  readonly edge: TestHost;
  /** An edge in another region. */
  readonly farEdge: TestHost;
}

export function autostartSuite(machines: HookedMachines, hosts: () => AutostartHosts): void {
  test("requests from another region start a machine once, and start it again after an idle stop", async () => {
    const { worker, farEdge } = hosts();
    // The app's settings are in the other region's cluster, where the worker cannot read them.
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

  test("an open request or min_machines_running keeps a machine running while an idle one stops", async () => {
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

  test.each([
    ["without a check", "exits", []],
    ["with a check", "exits-checked", [{ ...CHECK, interval: "100ms", failure_threshold: 1 }]],
  ])("a machine %s that exits is started by the next GET or POST", async (_, id, checks) => {
    const { worker, edge } = hosts();
    await publishApp(worker, id, {});
    await worker.put(`/v1/machines/${id}`, { ...(await machines.create(id)), checks });
    await until(`${id} responds`, async () => (await request(edge, id, "GET")).text === id);
    let answer = await request(edge, id, "GET");
    for (const method of ["GET", "POST"]) {
      const from = worker.log.length;
      await exit(answer);
      // The GET arrives after the machine's health check has turned critical. The POST arrives when
      // the machine's port is closed but no check has noticed.
      if (checks.length > 0 && method === "GET") await worker.logged("check-failing", { from });
      answer = await request(edge, id, method);
      expect(answer, `${method}: ${answer.text}`).toMatchObject({ status: 200, text: id });
    }
    expect(machines.hooksOf(id)).toEqual(["start", "start", "start"]);
    expect(worker.log.filter((line) => line["machine"] === id)).toContainEqual(
      expect.objectContaining({ event: "machine-exited" }),
    );
    await worker.api("DELETE", `/v1/machines/${id}`);
  });

  test("behind a forwarded port, requests wait for the app and restart it after it exits", async () => {
    const { worker, edge } = hosts();
    const id = "forwarded";
    const document = await machines.create(id);
    const { address, failNextPost } = await forward(document.services[0]!.address);
    await worker.put(`/v1/machines/${id}`, { ...document, services: [{ name: "web", address }] });
    await publishApp(worker, id, {});
    let answer = await request(edge, id, "POST");
    await until("the edge knows the app", async () => {
      if (answer.status === 404) answer = await request(edge, id, "POST");
      return answer.status !== 404;
    });
    expect(answer).toMatchObject({ status: 200, text: id });
    await exit(answer);
    answer = await request(edge, id, "GET");
    expect(answer).toMatchObject({ status: 200, text: id });
    // The app exits only once the POST has been sent. Otherwise a repeated wake request could reveal the
    // exit first, and the POST would wait for the restart.
    failNextPost(() => exit(answer));
    // The edge cannot know that the app never saw this POST, so it must not retry it.
    expect((await request(edge, id, "POST")).headers["patina-error"]).toBe("UPSTREAM_RESET");
    // The edge cannot tell from a reset of a pooled connection that the app has exited, so one more
    // POST may fail.
    answer = await request(edge, id, "POST");
    if (answer.status === 502) answer = await request(edge, id, "POST");
    expect(answer).toMatchObject({ status: 200, text: id });
    expect(machines.hooksOf(id)).toEqual(["start", "start", "start"]);
  });

  test("if a machine fails to start, the next one is started, even on the edge's own host", async () => {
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

const CHECK = { service: "web", name: "up", type: "http", path: "/", timeout: "1m" };

/**
 * Sends a request that leaves no pooled connection, on which a later POST could race with the
 * machine's exit.
 */
function request({ httpPort }: TestHost, app: string, method: string): Promise<TestResponse> {
  const body = method === "POST" ? { body: "{}" } : {};
  return send(httpPort, "/close", { method, headers: { host: `${app}.test` }, ...body });
}

/** Kills the process that sent this response, and waits until its port is closed or has a new owner. */
async function exit({ headers }: TestResponse): Promise<void> {
  const pid = Number(headers["x-pid"]);
  expect(pid).toBeGreaterThan(1);
  process.kill(pid, "SIGKILL");
  await until("the machine has exited", () =>
    get(Number(headers["x-port"]), "/close").then(
      (response) => response.headers["x-pid"] !== headers["x-pid"],
      (error: NodeJS.ErrnoException) => error.code === "ECONNREFUSED",
    ),
  );
}

/** Opens a port that accepts connections even while `target` does not, like a container's published port. */
async function forward(target: string) {
  const exits: (() => Promise<void>)[] = [];
  const relay = async (client: Socket, first: Buffer): Promise<void> => {
    const exitApp = String(first).startsWith("POST ") ? exits.shift() : undefined;
    if (exitApp !== undefined) return await exitApp().finally(() => client.destroy());
    const onward = connect(Number(target.split(":")[1]), "127.0.0.1");
    onward.write(first);
    onward.on("connect", () => client.pipe(onward).pipe(client));
    onward.on("error", () => client.destroy());
    client.on("error", () => onward.destroy());
  };
  const server = createServer((client) => {
    client.on("error", () => client.destroy());
    client.once("data", (first: Buffer) => void relay(client.pause(), first));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    /** Makes the app exit when the next POST has reached the port, and then closes that connection. */
    failNextPost: (exitApp: () => Promise<void>): void => void exits.push(exitApp),
  };
}

async function publishApp(host: TestHost, app: string, more: object): Promise<void> {
  const settings = { auto_start_machines: true, wake_timeout_ms: "2m", ...more };
  await host.put(`/v1/apps/${app}`, { name: app, settings });
  await host.put(`/v1/hostnames/${app}.test`, { app });
}

/** Opens a request whose response starts but never finishes. Returns a function that aborts it. */
async function openRequest({ httpPort }: TestHost, host: string): Promise<() => void> {
  const opened = Promise.withResolvers<() => void>();
  await until(`${host} responds`, async () => {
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
