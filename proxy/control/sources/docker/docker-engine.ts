/** A read-only client for the Docker Engine API on a Unix socket. */
import { createInterface } from "node:readline";
import { Agent, request, type Dispatcher } from "undici";
import { z } from "zod";

const labels = z.record(z.string(), z.string()).nullish();
const binding = z.object({ HostIp: z.string().nullish(), HostPort: z.string().nullish() });
const endpoint = z.object({
  IPAddress: z.string().nullish(),
  GlobalIPv6Address: z.string().nullish(),
});
const networks = z.record(z.string(), endpoint.nullable()).nullish();
const summaries = z.array(
  z.object({
    Id: z.string(),
    State: z.string().nullish(),
    Labels: labels,
    NetworkSettings: z.object({ Networks: networks }).nullish(),
  }),
);
const image = z.object({
  Config: z.object({ Labels: labels }).nullish(),
  Manifests: z
    .array(z.object({ ID: z.string(), Kind: z.string(), Available: z.boolean() }))
    .nullish(),
});
export const containerSchema = z.object({
  Id: z.string(),
  Name: z.string(),
  /** The image's ID. `Config.Image` is a tag, which can move to another image. */
  Image: z.string(),
  /** Identifies the image's content for one platform. Only the containerd image store reports it. */
  ImageManifestDescriptor: z.object({ digest: z.string() }).nullish(),
  /** Number of restarts by the restart policy. `docker start` and `docker restart` reset it. */
  RestartCount: z.number().nullish(),
  State: z.object({
    Running: z.boolean(),
    Paused: z.boolean().default(false),
    Restarting: z.boolean().default(false),
    StartedAt: z.string().nullish(),
    Health: z.object({ Status: z.string().nullish() }).nullish(),
  }),
  Config: z.object({
    Image: z.string().nullish(),
    Labels: labels,
    ExposedPorts: z.record(z.string(), z.unknown()).nullish(),
    Healthcheck: z.object({ Test: z.array(z.string()).nullish() }).nullish(),
    StopSignal: z.union([z.string(), z.number()]).nullish(),
    /** In seconds. */
    StopTimeout: z.number().nullish(),
  }),
  HostConfig: z
    .object({
      NetworkMode: z.string().nullish(),
      /** The requested ports, in which `HostPort` is empty, 0 or a range if Docker chooses it. */
      PortBindings: z.record(z.string(), z.array(binding).nullable()).nullish(),
    })
    .nullish(),
  NetworkSettings: z
    .object({
      Ports: z.record(z.string(), z.array(binding).nullable()).nullish(),
      Networks: networks,
    })
    .nullish(),
});
const network = z.object({ Driver: z.string().nullish() });
const event = z.object({
  Type: z.string(),
  Action: z.string(),
  Actor: z.object({ ID: z.string(), Attributes: labels }),
});

export type Container = z.infer<typeof containerSchema>;

/** An event that may have changed a container. */
export interface ContainerEvent {
  readonly id: string;
  readonly action: string;
  /** The signal of a `kill` event. Podman does not report it. */
  readonly signal: string | undefined;
}

/** Every method rejects if the engine is unreachable or its response is invalid. */
export class DockerEngine {
  readonly #agent: Agent;
  #prefix = "";

  constructor(socketPath: string) {
    this.#agent = new Agent({ connect: { socketPath } });
  }

  /**
   * Subscribes to events, and returns those that concern containers. It also
   * selects the engine's own API version, because no single version is accepted by all engines.
   */
  async watch(signal: AbortSignal): Promise<AsyncIterable<ContainerEvent>> {
    const ping = await this.#send("/_ping", {});
    await ping.body.dump();
    const version = String(ping.headers["api-version"]);
    this.#prefix = /^\d+\.\d+$/.test(version) ? `/v${version}` : "";
    const filters = encodeURIComponent(JSON.stringify({ type: ["container", "network"] }));
    const path = `${this.#prefix}/events?filters=${filters}`;
    const response = await this.#send(path, { signal, bodyTimeout: 0 });
    if (response.statusCode !== 200) throw await refusal("/events", response);
    return containerEvents(response.body);
  }

  /** Lists all containers, including stopped ones. */
  async list(): Promise<z.infer<typeof summaries>> {
    const found = await this.#get("/containers/json?all=1", summaries);
    if (found === null) throw new Error("/containers/json returned status 404");
    return found;
  }

  /** Returns null if the container does not exist. */
  inspect(id: string): Promise<Container | null> {
    return this.#get(`/containers/${encodeURIComponent(id)}/json`, containerSchema);
  }

  /**
   * Returns the labels of a container's image, or null if the engine no longer has that image.
   *
   * With the containerd image store, a rebuild without changes gives the tag a new image ID and drops
   * the old one. The tag's image is used then, but only if its content is provably the same.
   */
  async imageLabels(of: Container): Promise<Readonly<Record<string, string>> | null> {
    const found = await this.#get(`/images/${encodeURIComponent(of.Image)}/json`, image);
    if (found !== null) return found.Config?.Labels ?? {};
    const tag = of.Config.Image;
    const digest = of.ImageManifestDescriptor?.digest;
    if (!tag || !digest) return null;
    const tagged = await this.#get(`/images/${encodeURIComponent(tag)}/json?manifests=1`, image);
    // With several platforms, the labels could be those of another platform.
    const platforms = tagged?.Manifests?.filter((one) => one.Kind === "image" && one.Available);
    const isSame = platforms?.length === 1 && platforms[0]?.ID === digest;
    return isSame ? (tagged?.Config?.Labels ?? {}) : null;
  }

  /** Returns the driver of a network, or null if the engine or a socket proxy does not reveal it. */
  async driverOf(name: string): Promise<string | null> {
    const path = `/networks/${encodeURIComponent(name)}`;
    const response = await this.#send(this.#prefix + path, {});
    if (response.statusCode >= 500) throw await refusal(path, response);
    if (response.statusCode !== 200) return response.body.dump().then(() => null);
    return network.parse(await response.body.json()).Driver || null;
  }

  close(): Promise<void> {
    return this.#agent.destroy();
  }

  async #get<Value>(path: string, schema: z.ZodType<Value>): Promise<Value | null> {
    const response = await this.#send(this.#prefix + path, {});
    if (response.statusCode === 404) return response.body.dump().then(() => null);
    if (response.statusCode !== 200) {
      const error = await refusal(path, response);
      // Podman responds with 500 for a container that is being removed.
      if (error.message.includes('{"cause":"no such container"')) return null;
      throw error;
    }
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

async function* containerEvents(body: NodeJS.ReadableStream): AsyncGenerator<ContainerEvent> {
  for await (const line of createInterface({ input: body })) {
    if (line.trim() === "") continue;
    const { Type, Action, Actor } = event.parse(JSON.parse(line));
    if (ACTIONS.get(Type)?.test(Action) !== true) continue;
    // In a network event, Docker's actor is the network, and Podman's is the container.
    const id = (Type === "network" ? Actor.Attributes?.["container"] : undefined) ?? Actor.ID;
    // The attributes include the container's labels, so another event could also have `signal`.
    const signal = Action === "kill" ? Actor.Attributes?.["signal"] : undefined;
    yield { id, action: Action, signal };
  }
}

async function refusal(path: string, response: Dispatcher.ResponseData): Promise<Error> {
  const text = (await response.body.text()).trim().slice(0, 200);
  return new Error(`${path} returned status ${response.statusCode}: ${text}`);
}

/**
 * The events that can change whether or where a container receives traffic, by type. `died` and
 * `remove` are Podman's names for `die` and `destroy`.
 */
const ACTIONS = new Map([
  [
    "container",
    /^(?:create|(?:re)?start|kill|died?|stop|destroy|remove|(?:un)?pause|health_status)\b/,
  ],
  ["network", /^(?:dis)?connect$/],
]);
const TIMEOUT_MS = 5_000;
