/** A read-only client for the Docker Engine API on a Unix socket. */
import { createInterface } from "node:readline";
import { Agent, request, type Dispatcher } from "undici";
import { z } from "zod";

const labels = z.record(z.string(), z.string()).nullish();
const binding = z.object({ HostIp: z.string().default(""), HostPort: z.string() });
const endpoint = z.object({
  IPAddress: z.string().nullish(),
  GlobalIPv6Address: z.string().nullish(),
});
const summaries = z.array(z.object({ Id: z.string(), Labels: labels }));
const image = z.object({ Config: z.object({ Labels: labels }).nullish() });
const container = z.object({
  Id: z.string(),
  Name: z.string(),
  /** The image's ID. `Config.Image` is a tag, which can move to another image. */
  Image: z.string(),
  State: z.object({
    Running: z.boolean(),
    Paused: z.boolean().default(false),
    Restarting: z.boolean().default(false),
    Health: z.object({ Status: z.string() }).nullish(),
  }),
  Config: z.object({ Labels: labels, ExposedPorts: z.record(z.string(), z.unknown()).nullish() }),
  HostConfig: z.object({ NetworkMode: z.string().optional() }).optional(),
  NetworkSettings: z.object({
    Ports: z.record(z.string(), z.array(binding).nullable()).nullish(),
    Networks: z.record(z.string(), endpoint).nullish(),
  }),
});
const event = z.object({
  Type: z.string(),
  Action: z.string(),
  Actor: z.object({ ID: z.string(), Attributes: labels }),
});

export type Container = z.infer<typeof container>;

/** Every method rejects if the engine is unreachable or its response is invalid. */
export class DockerEngine {
  readonly #agent: Agent;
  #prefix = "";

  constructor(socketPath: string) {
    this.#agent = new Agent({ connect: { socketPath } });
  }

  /**
   * Subscribes to events, and returns the ID of each container that may have changed. It also
   * selects the engine's own API version, because no single version is accepted by all engines.
   */
  async watch(signal: AbortSignal): Promise<AsyncIterable<string>> {
    const ping = await this.#send("/_ping", {});
    await ping.body.dump();
    const version = String(ping.headers["api-version"]);
    this.#prefix = /^\d+\.\d+$/.test(version) ? `/v${version}` : "";
    const filters = encodeURIComponent(JSON.stringify({ type: ["container", "network"] }));
    const path = `${this.#prefix}/events?filters=${filters}`;
    const response = await this.#send(path, { signal, bodyTimeout: 0 });
    if (response.statusCode !== 200) throw await refusal("/events", response);
    return containerIds(response.body);
  }

  /** Lists the running containers. */
  async list(): Promise<z.infer<typeof summaries>> {
    const found = await this.#get("/containers/json", summaries);
    if (found === null) throw new Error("/containers/json returned status 404");
    return found;
  }

  /** Returns null if the container does not exist. */
  inspect(id: string): Promise<Container | null> {
    return this.#get(`/containers/${encodeURIComponent(id)}/json`, container);
  }

  async imageLabels(id: string): Promise<Readonly<Record<string, string>>> {
    const found = await this.#get(`/images/${encodeURIComponent(id)}/json`, image);
    if (found === null) throw new Error(`its image ${id} does not exist`);
    return found.Config?.Labels ?? {};
  }

  close(): Promise<void> {
    return this.#agent.destroy();
  }

  async #get<Value>(path: string, schema: z.ZodType<Value>): Promise<Value | null> {
    const response = await this.#send(this.#prefix + path, {});
    if (response.statusCode === 404) return response.body.dump().then(() => null);
    if (response.statusCode !== 200) throw await refusal(path, response);
    const parsed = schema.safeParse(await response.body.json());
    if (parsed.success) return parsed.data;
    const field = parsed.error.issues[0]?.path.join(".") || "its body";
    throw new Error(`${path} returned an unexpected value in ${field}`);
  }

  #send(
    path: string,
    options: { readonly signal?: AbortSignal; readonly bodyTimeout?: number },
  ): Promise<Dispatcher.ResponseData> {
    return request(`http://localhost${path}`, {
      dispatcher: this.#agent,
      headersTimeout: TIMEOUT_MS,
      bodyTimeout: TIMEOUT_MS,
      ...options,
    });
  }
}

async function* containerIds(body: NodeJS.ReadableStream): AsyncGenerator<string> {
  for await (const line of createInterface({ input: body })) {
    if (line.trim() === "") continue;
    const { Type, Action, Actor } = event.parse(JSON.parse(line));
    const id = Type === "network" ? Actor.Attributes?.["container"] : Actor.ID;
    if (id !== undefined && ACTIONS.test(Action)) yield id;
  }
}

async function refusal(path: string, response: Dispatcher.ResponseData): Promise<Error> {
  const text = (await response.body.text()).trim().slice(0, 200);
  return new Error(`${path} returned status ${response.statusCode}: ${text}`);
}

/** The events that can change whether or where a container receives traffic. */
const ACTIONS =
  /^(?:start|restart|die|stop|destroy|pause|unpause|rename|health_status|connect|disconnect)\b/;
const TIMEOUT_MS = 5_000;
