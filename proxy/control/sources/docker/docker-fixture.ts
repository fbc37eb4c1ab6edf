/**
 * Test fixture: a stand-in for a Docker engine on a temporary Unix socket. It implements the five
 * endpoints that Patina reads, as the Engine API specification (version 1.44) describes them. The order of
 * its events is that of Docker 20.10, against which tests/peers/sources/docker.e2e.test.ts runs.
 */
import { hash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Container } from "./docker-engine.ts";

type Labels = Readonly<Record<string, string>>;

export interface ContainerOptions {
  readonly labels: Labels;
  readonly imageLabels?: Labels;
  readonly ports?: NonNullable<Container["NetworkSettings"]>["Ports"];
  readonly networks?: Readonly<Record<string, string>>;
  readonly health?: string;
  /** Overrides fields of `Config`. */
  readonly config?: Partial<Container["Config"]>;
  /** Defaults to the first network. */
  readonly networkMode?: string;
}

/** Builds the response of `GET /containers/{id}/json`. Like Docker, it merges the image's labels. */
export function containerOf(name: string, options: ContainerOptions): Container {
  const { labels, imageLabels, ports = { "80/tcp": null }, health } = options;
  const networks = Object.entries(options.networks ?? { bridge: "172.17.0.2" });
  const StartedAt = nextTime();
  return {
    Id: hash("sha256", name + StartedAt),
    Name: `/${name}`,
    Image: `sha256:${hash("sha256", JSON.stringify(imageLabels ?? {}))}`,
    State: {
      Running: true,
      Paused: false,
      Restarting: false,
      StartedAt,
      ...(health && { Health: { Status: health } }),
    },
    Config: { Labels: { ...imageLabels, ...labels }, ExposedPorts: ports, ...options.config },
    HostConfig: {
      NetworkMode: options.networkMode ?? networks[0]?.[0] ?? "none",
      PortBindings: ports,
    },
    NetworkSettings: {
      Ports: ports,
      Networks: Object.fromEntries(networks.map(([id, IPAddress]) => [id, { IPAddress }])),
    },
  };
}

export class DockerStandIn implements AsyncDisposable {
  readonly containers = new Map<string, Container>();
  /** Responses that replace the regular ones, by path without the version. */
  readonly overrides = new Map<string, readonly [status: number, body: unknown]>();
  readonly #directory = mkdtempSync(join(tmpdir(), "patina-engine-"));
  readonly socket = join(this.#directory, "engine.sock");
  readonly #images = new Map<string, Labels | null>();
  readonly #streams = new Set<ServerResponse>();
  readonly #server = createServer((request, response) => this.#serve(request, response));

  async listen(): Promise<this> {
    await once(this.#server.listen(this.socket), "listening");
    return this;
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await closed;
  }

  /** Begins a shutdown as the daemon does: the socket closes, but open event streams continue. */
  refuseRequests(): void {
    this.#server.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
    rmSync(this.#directory, { recursive: true });
  }

  run(name: string, options: ContainerOptions): Container {
    const container = containerOf(name, options);
    this.containers.set(container.Id, container);
    this.#images.set(container.Image, options.imageLabels ?? null);
    this.emit(container, "start");
    return container;
  }

  /** Lets a container exit. With `isRestarting`, its restart policy is about to start it again. */
  exit(container: Container, { isRestarting = false } = {}): void {
    Object.assign(container.State, { Running: isRestarting, Restarting: isRestarting });
    container.RestartCount = (container.RestartCount ?? 0) + (isRestarting ? 1 : 0);
    this.emit(container, "die");
  }

  /** Gives a container another IP address without an event, as a daemon does while it starts. */
  move(container: Container, IPAddress: string): void {
    container.NetworkSettings = { Networks: { bridge: { IPAddress } } };
    Object.assign(container.State, { Running: true, StartedAt: nextTime() });
  }

  start(container: Container): void {
    if (!container.State.Restarting) container.RestartCount = 0;
    Object.assign(container.State, { Running: true, Restarting: false, StartedAt: nextTime() });
    this.emit(container, "start");
  }

  rename(container: Container, name: string): void {
    container.Name = `/${name}`;
    this.emit(container, "rename");
  }

  deleteImage({ Image }: Container): void {
    this.#images.delete(Image);
  }

  /** Stops a container and deletes it, like one that was started with `--rm`. */
  remove(container: Container): void {
    this.containers.delete(container.Id);
    this.emit(container, "die");
    this.emit(container, "destroy");
  }

  emit({ Id, Config }: Container, Action: string, attributes: Labels = {}): void {
    const Actor = { ID: Id, Attributes: { ...Config.Labels, ...attributes } };
    const line = `${JSON.stringify({ Type: "container", Action, Actor, scope: "local" })}\n`;
    for (const stream of this.#streams) {
      // An event can span chunks.
      stream.write(line.slice(0, 10));
      stream.write(line.slice(10));
    }
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    const [, version, path = ""] = /^(?:\/v([\d.]+))?([^?]*)/.exec(request.url ?? "") ?? [];
    response.setHeader("api-version", VERSION).setHeader("content-type", "application/json");
    if (path === "/_ping") return void response.setHeader("connection", "close").end("OK");
    if (version === VERSION && path === "/events") {
      response.on("close", () => this.#streams.delete(response)).flushHeaders();
      return void this.#streams.add(response);
    }
    const [status, body] =
      version === VERSION
        ? (this.overrides.get(path) ?? this.#read(path, request.url?.endsWith("?all=1") === true))
        : [400, { message: "unsupported API version" }];
    // An open connection would let the source inspect containers after `refuseRequests`.
    response.writeHead(status, { connection: "close" }).end(JSON.stringify(body));
  }

  #read(path: string, listsAll: boolean): readonly [number, unknown] {
    if (path === "/containers/json") {
      const listed = [...this.containers.values()].filter(({ State }) => listsAll || State.Running);
      return [
        200,
        listed.map(({ Id, Name, State, Config, NetworkSettings }) => ({
          Id,
          Names: [Name],
          State: State.Running ? "running" : "exited",
          Labels: Config.Labels,
          NetworkSettings: { Networks: State.Running ? NetworkSettings?.Networks : {} },
        })),
      ];
    }
    const [, kind, id = ""] = decodeURIComponent(path).split("/");
    const container = kind === "containers" ? this.containers.get(id) : undefined;
    // Docker releases the addresses and ports of a container that is not running.
    const hasNetwork = container?.State.Running === true && !container.State.Restarting;
    if (container !== undefined)
      return [
        200,
        hasNetwork ? container : { ...container, NetworkSettings: { Ports: {}, Networks: {} } },
      ];
    if (kind === "images" && this.#images.has(id))
      return [200, { Id: id, Config: { Labels: this.#images.get(id) } }];
    return [404, { message: `No such object: ${id}` }];
  }
}

let seconds = 0;

/** Returns a timestamp that is later than all earlier ones. */
function nextTime(): string {
  return new Date((seconds += 1) * 1_000).toISOString();
}

const VERSION = "1.44";
