/** Converts a Docker container to a machine and its hostnames. */
import { failure, success, type Result } from "#base/machine.ts";
import {
  declareWorkload,
  machineIdOf,
  patinaLabels,
  unknownLabels,
  type Declared,
  type Workload,
} from "../labels.ts";
import { addressOf, type ContainerContext } from "./container-address.ts";
import type { Container } from "./docker-engine.ts";

/** The facts about a container that depend on its history or on other containers. */
export interface ContainerRun {
  readonly machineId: string;
  readonly state: string;
  /** The container whose network it uses. With null, its machine has no services. */
  readonly owner: Container | null;
}

/**
 * Returns the objects that a container declares.
 *
 * Docker copies the image's labels to the container without marking them, and a customer controls
 * the image. A label is therefore ignored if the image has it with the same value.
 */
export function declareContainer(
  container: Container,
  imageLabels: Readonly<Record<string, string>>,
  context: ContainerContext & Partial<ContainerRun>,
): Result<Declared, readonly string[]> {
  const { host, state = "started", owner = container } = context;
  const all = Object.entries(container.Config.Labels ?? {});
  const labels = patinaLabels(all.filter(([name, value]) => imageLabels[name] !== value));
  const ignored = [...patinaLabels(all).keys()].filter((name) => !labels.has(name));
  const named = ignored.slice(0, 5).map((name) => `patina.${name.slice(0, 64)}`);
  const notes =
    named.length > 0 ? [`ignored labels that its image has too: ${named.join(", ")}`] : [];
  if (labels.size === 0) return success({ declarations: [], warnings: notes });
  const unknown = unknownLabels(labels, ["port", "network"]);
  if (unknown.length > 0) return failure(unknown);
  const address = owner === null ? success(null) : addressOf({ container, owner }, labels, context);
  if (!address.ok) return failure([address.error, ...notes]);
  const machineId = context.machineId ?? machineIdOf(host.node, "docker", nameOf(container));
  const status = statusOf(container);
  const declared = declareWorkload(
    { source: "docker", machineId, labels, state, status, address: address.value },
    host,
  );
  if (!declared.ok) return failure([...declared.error, ...notes]);
  return success({ ...declared.value, warnings: [...declared.value.warnings, ...notes] });
}

export function nameOf({ Name }: Container): string {
  return Name.replace(/^\//, "");
}

/** Podman reports an empty status both without a health check and before a check's first result. */
function statusOf({ State, Config }: Container): Workload["status"] {
  const isChecked = Config.Healthcheck?.Test?.[0]?.startsWith("CMD") === true;
  const health = State.Health?.Status || (isChecked ? "starting" : "none");
  return health === "healthy" || health === "none" ? "passing" : "critical";
}
