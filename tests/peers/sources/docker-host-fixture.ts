/**
 * A real Docker engine in a sandbox, with its own network, socket and data. It needs root, and never
 * contacts a registry or the engine of the computer that runs the tests.
 */
import { randomUUID } from "node:crypto";
import { globSync, realpathSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { cacheFolder } from "#scripts/setup/paths.js";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { PEER_DIRECTORY } from "../../support/peer-catalog.ts";
import { until } from "../../support/request-fixture.ts";
import { Sandbox, type Running } from "../../support/sandbox-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";

/** The name of Traefik's demo image, for which `whoami.c` stands in. */
export const WHOAMI = "traefik/whoami";

export class DockerHost implements AsyncDisposable {
  readonly #sandbox: Sandbox;
  /** Control groups have no namespace here, so the containers get a parent that is removed afterwards. */
  readonly #cgroup = `patina-test-${randomUUID()}`;
  #daemon: Running | null = null;

  private constructor(sandbox: Sandbox) {
    this.#sandbox = sandbox;
  }

  static async open(): Promise<DockerHost> {
    await using stack = new AsyncDisposableStack();
    const host = stack.use(new DockerHost(await Sandbox.open()));
    await host.run(`
      mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /etc/docker
      mkdir -p .docker/cli-plugins whoami && ln -s ${PEER_DIRECTORY}/bin/docker-compose .docker/cli-plugins/
      cc -static -o whoami/whoami ${join(ROOT, "tests/peers/sources/whoami.c")}`);
    await host.write("containerd.toml", CONTAINERD_CONFIG);
    // As under systemd, containerd outlives the daemon.
    host.start("exec containerd --config containerd.toml --root $PWD/containerd");
    await host.startDaemon();
    await host.write("whoami/Dockerfile", WHOAMI_DOCKERFILE);
    await host.run(`docker build -q -t ${WHOAMI} whoami`);
    stack.move();
    return host;
  }

  /** Runs a shell script in the sandbox's directory, and returns its output. Throws if it fails. */
  run(script: string): Promise<string> {
    return this.#sandbox.run(this.#withEnvironment(script));
  }

  start(script: string): Running {
    return this.#sandbox.start(this.#withEnvironment(script));
  }

  async write(path: string, text: string): Promise<void> {
    await this.run(`echo ${Buffer.from(text).toString("base64")} | base64 -d > ${path}`);
  }

  async startDaemon(flags = ""): Promise<void> {
    const daemon = this.start(
      `exec dockerd --data-root $PWD/data --containerd /run/containerd/containerd.sock --cgroup-parent /${this.#cgroup}` +
        ` --exec-opt native.cgroupdriver=cgroupfs ${flags}`,
    );
    this.#daemon = daemon;
    await daemon.waitForOutput("API listen on");
  }

  async stopDaemon(signal: "TERM" | "KILL"): Promise<void> {
    await this.run(`kill -${signal} $(cat /run/docker.pid)`);
    await this.#daemon?.code;
  }

  /** Starts a standalone edge on port 8080 with the Docker source, and resolves when it is ready. */
  async startPatina(): Promise<Running> {
    const lines = ['proxy.http = "127.0.0.1:8080"', 'sources.docker.socket = "/run/docker.sock"'];
    await this.write("edge.toml", lines.join("\n"));
    const edge = this.start(`exec ${PATINA_COMMAND} run --config edge.toml`);
    await edge.waitForOutput("edge-ready");
    return edge;
  }

  /**
   * Builds the image `patina`, which has the command of deploy/Dockerfile. Returns the volumes from which
   * it gets this checkout and the system's libraries. It runs as root, because the checkout may be private.
   */
  async buildPatinaImage(): Promise<string[]> {
    await this.run(`
      mkdir -p image/{etc/patina,var/lib/patina,tmp} && chmod 1777 image/tmp
      cp -P /bin /lib* image/`);
    const changes = [
      "WORKDIR /etc/patina",
      `ENV ${PATINA_ENVIRONMENT}`,
      `ENTRYPOINT ${JSON.stringify(PATINA.split(" "))}`,
      'CMD ["run", "--config", "/etc/patina/patina.toml"]',
    ];
    const flags = changes.map((line) => `-c '${line}'`).join(" ");
    await this.run(`tar -C image -c . | docker import ${flags} - patina`);
    const modules = realpathSync(join(ROOT, "node_modules"));
    return ["/usr", ROOT, modules, cacheFolder(), process.execPath].map(
      (path) => `${path}:${path}:ro`,
    );
  }

  /** Returns the name of the container that responds for a hostname, or the edge's status. */
  async ask(hostname: string): Promise<string> {
    const text = await this.run(`curl -si -H 'Host: ${hostname}' http://127.0.0.1:8080/ || true`);
    return /^Name: (.*)$/m.exec(text)?.[1] ?? text.split(" ")[1] ?? "no response";
  }

  serves(hostname: string, wanted: string): Promise<void> {
    return until(`${hostname} gives ${wanted}`, async () => (await this.ask(hostname)) === wanted);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#sandbox.close();
    const groups = globSync(`/sys/fs/cgroup/{,*/}${this.#cgroup}{,/*}/`);
    for (const path of groups.toSorted((one, other) => other.length - one.length))
      await until(`${path} is empty`, () => (rmdirSync(path), true));
  }

  #withEnvironment(script: string): string {
    const variables = "HOME=$PWD PATH=/usr/sbin:/usr/bin DOCKER_BUILDKIT=0";
    return `cd ${this.#sandbox.folder}; export ${variables}\n${script}`;
  }
}

/** Returns the command that starts a container of an app, which responds to `APP.test`. */
export function runCommand(app: string, flags: string): string {
  const labels = `-l patina.app=${app} -l patina.hostnames=${app}.test`;
  return `docker run -d --name app-${app} -e WHOAMI_NAME=${app} ${labels} ${flags} ${WHOAMI}`;
}

const PATINA = `${process.execPath} ${join(ROOT, "cli/cli.ts")}`;
const PATINA_ENVIRONMENT = Object.entries({
  ...TOLERANT_CONFIG,
  XDG_CACHE_HOME: join(cacheFolder(), ".."),
  NODE_COMPILE_CACHE: join(cacheFolder(), "compile-cache"),
})
  .map(([name, value]) => `${name}=${value}`)
  .join(" ");
/** Runs this checkout in the sandbox. */
export const PATINA_COMMAND = `env ${PATINA_ENVIRONMENT} ${PATINA}`;
/** The `opt` plugin would create a directory outside the sandbox. */
const CONTAINERD_CONFIG = `version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
`;
const WHOAMI_DOCKERFILE = `FROM scratch
COPY whoami /
EXPOSE 80
CMD ["/whoami"]
`;
