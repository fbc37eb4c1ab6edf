/** The tour's restricted host, which serves the app in its grant and cannot affect any other. */
import { request } from "undici";
import { PLACES } from "./geography.ts";
import { type HostSpec, loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

export const RESTRICTED_HOST: HostSpec = {
  name: "ams-tenant",
  kind: "restricted",
  place: PLACES.ams,
};
export const GRANTED_MACHINE = { id: "blog-ams", workerName: RESTRICTED_HOST.name } as const;
const DESCRIPTION = {
  title: "a restricted host can serve only the app that it was granted",
  happens:
    "ams-tenant starts in Amsterdam as a restricted host, with a grant for the app blog. It" +
    " publishes a machine for blog, and then tries to take over the app hello.",
  watch: "iad-pop routes to the machine of blog, and both attempts on hello are rejected.",
};

export function restrictedHostStep(platform: Platform) {
  return { ...DESCRIPTION, run: () => confineRestrictedHost(platform, "iad-pop") };
}

async function confineRestrictedHost(
  platform: Platform,
  pop: string,
): Promise<{ facts: string[]; faults: string[] }> {
  const { id, workerName: host, port } = platform.machine(GRANTED_MACHINE.id);
  const grant = { apps: ["blog"], networks: ["127.0.0.1"] };
  await platform.put("ams-pop", `/v1/grants/hosts/${host}`, grant);
  await platform.put("ams-worker", "/v1/hostnames/blog.demo", { app: "blog" });
  await Promise.all([platform.startHost(host), platform.spawnMachine(id)]);
  await eventually(
    async () => platform.hasLogged(host, "uplink-connected"),
    () => true,
  );
  const machine = { state: "started", services: [{ name: "web", address: loopback(port) }] };
  await platform.put(host, `/v1/machines/${id}`, { ...machine, app: "blog" });
  const isRouted = async (): Promise<boolean> => {
    const url = `http://${loopback(platform.host(pop).httpPort)}/`;
    const { headers, body } = await request(url, { headers: { host: "blog.demo" } });
    await body.dump();
    return headers["x-machine"] === id;
  };
  if (!(await eventually(isRouted, () => true)))
    return { facts: [], faults: [`${pop} did not return a response from ${id}`] };
  const facts: string[] = [`${pop} -> ${id} on ${host}`];
  const faults: string[] = [];
  const attempts = [
    ["a machine for hello", "machines/intruder", { ...machine, app: "hello" }],
    ["the hostname of hello", `hostnames/${platform.hostname}`, { app: "blog" }],
  ] as const;
  for (const [what, path, document] of attempts) {
    const call = { method: "PUT", path: `/v1/${path}`, body: document } as const;
    const { statusCode, body } = await platform.callApi(host, call);
    const { error = "" } = (await body.json()) as { error?: string };
    (statusCode === 403 ? facts : faults).push(`${what}: ${statusCode} ${error.split(";")[0]}`);
  }
  const removal = await platform.callApi(host, { method: "DELETE", path: "/v1/machines/intruder" });
  await removal.body.dump();
  return { facts, faults };
}
