/**
 * Tests deploy/ without a container engine. Builds the image by running the Dockerfile's steps, and
 * runs each service of the compose file in its own PID, mount and network namespaces. Only the
 * instructions and keys that deploy/ uses are supported, and an unknown instruction throws.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "yaml";
import { until } from "../support/request-fixture.ts";
import type { Running, Sandbox } from "../support/sandbox-fixture.ts";

/** A Dockerfile stage. The last stage is the image. */
interface Image {
  readonly name: string;
  readonly root: string;
  env: readonly string[];
  user: string;
  folder: string;
  entrypoint: readonly string[];
  command: readonly string[];
  health: readonly string[];
}

/** The supported keys of a compose service. */
interface Service {
  readonly command?: readonly string[];
  readonly entrypoint?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly volumes?: readonly string[];
  readonly network_mode?: string;
  readonly networks?: { readonly pops: { readonly ipv4_address: string } };
  readonly depends_on?: Readonly<Record<string, { readonly condition: string }>>;
}

export interface Container {
  readonly running: Running;
  /** Runs a command in the container as the image's user and returns its output. */
  exec(command: readonly string[]): Promise<string>;
  /** Stops the container like `docker stop` and returns its exit code. */
  stop(): Promise<number | null>;
}

/**
 * Runs the steps of `folder/Dockerfile`. The `base` directory replaces the FROM image of every
 * stage.
 */
export async function buildImage(
  sandbox: Sandbox,
  { folder, base }: { folder: string; base: string },
): Promise<Image> {
  const stages: Image[] = [];
  const text = await sandbox.run(`cat ${folder}/Dockerfile`);
  const lines = text
    .replaceAll(/^#.*\n/gm, "")
    .replaceAll("\\\n", " ")
    .split("\n");
  for (const line of lines.filter(Boolean)) {
    const [, instruction = "", rest = ""] = /^(\w+)\s+(.*)$/.exec(line) ?? [];
    if (instruction === "FROM") {
      const name = / AS (\w+)$/.exec(rest)?.[1] ?? "image";
      stages.push({ ...NO_IMAGE, name, root: await sandbox.makeRoot(name, base) });
      continue;
    }
    const image = stages.at(-1);
    if (image === undefined) throw new Error(`before FROM: ${line}`);
    if (instruction === "RUN") {
      await sandbox.run(`${exported(image.env)}\n${rest}`, { root: image.root });
    } else if (instruction === "COPY") {
      await sandbox.run(copyScript(rest, { folder, stages, root: image.root }));
    } else setProperty(image, instruction, rest);
  }
  const image = stages.at(-1);
  if (image === undefined) throw new Error("no FROM");
  return image;
}

function setProperty(image: Image, instruction: string, text: string): void {
  const list = (): string[] => JSON.parse(text.slice(text.indexOf("["))) as string[];
  if (instruction === "ENV") image.env = [...image.env, ...text.split(/\s+/)];
  else if (instruction === "USER") image.user = text;
  else if (instruction === "WORKDIR") image.folder = text;
  else if (instruction === "ENTRYPOINT") image.entrypoint = list();
  else if (instruction === "CMD") image.command = list();
  else if (instruction === "HEALTHCHECK") image.health = list();
  else throw new Error(`unsupported Dockerfile instruction: ${instruction}`);
}

/**
 * Returns the shell script for a COPY. As in Docker, a directory's contents are copied, not the
 * directory itself.
 */
function copyScript(
  text: string,
  { folder, stages, root }: { folder: string; stages: readonly Image[]; root: string },
): string {
  const [, from, source, target] = /^(?:--from=(\w+) )?(\S+) (\S+)$/.exec(text) ?? [];
  const place = from === undefined ? `${folder}/` : stages.find(({ name }) => name === from)?.root;
  if (place === undefined) throw new Error(`COPY ${text}`);
  return `
    for source in ${place}${source}; do
      if [ -d $source ]; then mkdir -p ${root}${target}; cp -a $source/. ${root}${target}/
      else cp $source ${root}${target}; fi
    done`;
}

/** The services of a compose file, running on an isolated network. */
export class Composition {
  readonly #sandbox: Sandbox;
  readonly #image: Image;
  readonly #folder: string;
  readonly #services: Readonly<Record<string, Service>>;
  readonly #started = new Map<string, Promise<Container>>();

  private constructor(
    sandbox: Sandbox,
    image: Image,
    { folder, services }: { folder: string; services: Readonly<Record<string, Service>> },
  ) {
    this.#sandbox = sandbox;
    this.#image = image;
    this.#folder = folder;
    this.#services = services;
  }

  static async open(sandbox: Sandbox, image: Image, folder: string): Promise<Composition> {
    const file = readFileSync(join(folder, "compose.yaml"), "utf8");
    const { services } = parse(file, { merge: true }) as {
      services: Readonly<Record<string, Service>>;
    };
    // `ip netns` stores namespace names as files in /run.
    await sandbox.run(`
      mount -t tmpfs tmpfs /run
      ip netns add pops
      ip -n pops link add bridge type bridge
      ip -n pops addr add 172.30.0.1/24 dev bridge
      ip -n pops link set bridge up`);
    return new Composition(sandbox, image, { folder, services });
  }

  /** Starts all services in dependency order and waits until the last has started. */
  async up(): Promise<void> {
    await Promise.all(Object.keys(this.#services).map((name) => this.container(name)));
  }

  container(name: string): Promise<Container> {
    const started = this.#started.get(name) ?? this.#start(name);
    this.#started.set(name, started);
    return started;
  }

  async isHealthy(container: Container): Promise<boolean> {
    return await container.exec(this.#image.health).then(
      () => true,
      () => false,
    );
  }

  async #start(name: string): Promise<Container> {
    const service = this.#services[name];
    if (service === undefined) throw new Error(`the compose file has no service named ${name}`);
    for (const [other, { condition }] of Object.entries(service.depends_on ?? {})) {
      const { running, ...container } = await this.container(other);
      if (condition === "service_healthy") {
        await until(`${other} is healthy`, () => this.isHealthy({ running, ...container }));
      } else if ((await running.code) !== 0) throw new Error(`${other}: ${running.output()}`);
    }
    const network = service.network_mode?.replace(/^service:/, "") ?? name;
    const address = service.networks?.pops.ipv4_address;
    if (address !== undefined) await this.#connect(name, address);
    else if (network === "none") await this.#sandbox.run("ip netns add none");
    const image = this.#image;
    const root = await this.#sandbox.makeRoot(`container-${name}`, image.root);
    const command = service.entrypoint
      ? [...service.entrypoint, ...(service.command ?? [])]
      : [...image.entrypoint, ...(service.command ?? image.command)];
    const given = Object.entries(service.environment ?? {}).map(
      ([key, value]) => `${key}=${value}`,
    );
    const env = [...image.env, ...given, `HOME=/var/lib/patina`, `PATH=${PATHS}`];
    const inside = `
      cd ${root}
      ${(service.volumes ?? []).map((volume) => this.#mountScript(volume)).join("\n")}
      mount -t tmpfs -o mode=1777 tmpfs tmp
      mount -t proc proc proc
      mount -o remount,ro,bind ${root}
      exec setpriv --no-new-privs chroot --userspec=${image.user}:${image.user} ${root} \\
        env -i -C ${image.folder} ${[...env, ...command].map(quoted).join(" ")}`;
    const running = this.#sandbox.start(`
      echo "container $$"
      exec ip netns exec ${network} unshare --mount --pid --ipc --fork --kill-child bash -ec ${quoted(inside)}`);
    await running.waitForOutput("container ");
    const pid = /container (\d+)/.exec(running.output())?.[1];
    const first = `$(cat /proc/${pid}/task/${pid}/children)`;
    return {
      running,
      exec: async (args) =>
        await this.#sandbox.run(`
          ids="$(chroot ${root} sh -c 'echo "--setuid $(id -u ${image.user}) --setgid $(id -g ${image.user})"')"
          nsenter --target ${first} --mount --pid --net --ipc --root $ids \\
            env -i -C ${image.folder} ${[...env, ...args].map(quoted).join(" ")}`),
      stop: async () => {
        await this.#sandbox.run(`kill -TERM ${first}`);
        return await running.code;
      },
    };
  }

  async #connect(name: string, address: string): Promise<void> {
    await this.#sandbox.run(`
      ip netns add ${name}
      ip -n ${name} link set lo up
      ip -n pops link add ${name} type veth peer name eth0 netns ${name}
      ip -n pops link set ${name} master bridge up
      ip -n ${name} addr add ${address}/24 dev eth0
      ip -n ${name} link set eth0 up`);
  }

  /**
   * Returns the script that mounts a volume. A new volume is initialized from the image's files at
   * that path.
   */
  #mountScript(volume: string): string {
    const [source = "", target = ""] = volume.split(":");
    if (source.startsWith("./")) {
      return `touch .${target}; mount --bind ${join(this.#folder, source)} .${target}`;
    }
    const folder = join(this.#sandbox.folder, "volumes", source);
    return `
      if [ ! -e ${folder} ]; then mkdir -p ${folder}; cp -a .${target}/. ${folder}/; fi
      mount --bind ${folder} .${target}`;
  }
}

function exported(env: readonly string[]): string {
  return env.map((assignment) => `export ${assignment}`).join("\n");
}

function quoted(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`;
}

const NO_IMAGE = {
  env: [],
  user: "root",
  folder: "/",
  entrypoint: [],
  command: [],
  health: [],
};
const PATHS = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
