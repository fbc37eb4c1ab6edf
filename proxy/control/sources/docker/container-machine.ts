/** Converts a Docker container to a machine, its hostnames and its app's settings. */
import { isLoopbackHost } from "#base/net/host-port.ts";
import { failure, success, type Result } from "#base/result.ts";
import {
  declareWorkload,
  machineIdOf,
  patinaLabels,
  unknownLabels,
  type Declared,
  type Labels,
  type Workload,
} from "../labels.ts";
import type { Declaration } from "../source-update.ts";
import {
  addressOf,
  addressesOf,
  enclosingNetworksOf,
  type ContainerContext,
} from "./container-address.ts";
import type { Container } from "./docker-engine.ts";
import { declareApp, findOrphanedLabel, isSettingLabel } from "./settings-labels.ts";
import { readTraefikLabels } from "./traefik-labels.ts";

/** The facts about a container that depend on its history or on other containers. */
interface ContainerRun {
  readonly machineId: string;
  readonly state: string;
  /** The container whose network it uses. With null, its machine has no services. */
  readonly owner: Container | null;
  /** A release up to 0.8 has accepted the container, so its access rules that cannot work cause only warnings. */
  readonly isFromEarlierRelease: boolean;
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
  const { host, state = "started", owner = container, isFromEarlierRelease = false } = context;
  const all = Object.entries(container.Config.Labels ?? {});
  const labels = patinaLabels(all.filter(([name, value]) => imageLabels[name] !== value));
  const ignored = [...patinaLabels(all).keys()].filter((name) => !labels.has(name));
  const named = ignored.slice(0, 5).map((name) => `patina.${name.slice(0, 64)}`);
  const notes =
    named.length > 0 ? [`ignored labels that its image has too: ${named.join(", ")}`] : [];
  const miscased = all.map(([name]) => name.slice(0, 64)).filter((name) => MISCASED.test(name));
  if (miscased.length > 0)
    notes.push(`ignored ${miscased.slice(0, 5).join(", ")}; write "patina." in lower case`);
  // This label only allows an app's tokens to publish the container.
  labels.delete("owner");
  if (labels.size === 0) return success({ declarations: [], warnings: notes });
  if (isOneOff(container)) return success({ declarations: [], warnings: [ONE_OFF] });
  const errors = checkLabelNames(labels, ignored, context);
  const setting = miscased.find((name) =>
    isSettingLabel(name.toLowerCase().replace("patina.", "")),
  );
  if (setting !== undefined) errors.push(`${setting} is unknown; write "patina." in lower case`);
  if (errors.length > 0) return failure(errors);
  const address = owner === null ? success(null) : addressOf({ container, owner }, labels, context);
  if (!address.ok) return failure([address.error, ...notes]);
  const machineId = context.machineId ?? machineIdOf(host.node, "docker", nameOf(container));
  const status = statusOf(container);
  const declared = declareWorkload(
    { source: "docker", machineId, labels, state, status, address: address.value },
    host,
  );
  if (!declared.ok) return failure([...declared.error, ...notes]);
  const app = declareApp(labels.get("app") ?? "", labels, isFromEarlierRelease);
  if (!app.ok) return app;
  const isRelayed = address.value !== null && context.relay?.isRelayed(address.value.host) === true;
  const { labelByRule: traefikLabels, warnings: ofTraefik } = readTraefikLabels(
    container.Config.Labels ?? {},
    labels,
  );
  const labelByRule = { ...traefikLabels, ...findOrphanedLabel(app.value) };
  const traefik = Object.keys(labelByRule).length > 0 && {
    traefikRules: { labelByRule, isFromEarlierRelease },
  };
  const declarations = [...declared.value.declarations, ...app.value.declarations].map((one) =>
    one.kind === "machines" ? { ...one, ...traefik } : one,
  );
  return success({
    declarations: isRelayed ? declarations.map(markAsRelayed) : declarations,
    warnings: [
      ...declared.value.warnings,
      ...app.value.warnings,
      ...notes,
      ...(owner === null ? [] : warnAboutNetwork(owner, address.value?.host, context)),
      ...(owner === null || address.value === null || isRelayed
        ? []
        : warnAboutReuse(owner, address.value, context)),
      ...ofTraefik,
    ],
  });
}

/** Returns a problem to add to those of a rejected container if its labels were meant to set app settings. */
export function warnAboutLostSettings({ Config }: Container): string[] {
  if (!Object.keys(Config.Labels ?? {}).some((name) => /^patina\.setting/i.test(name))) return [];
  return ["none of its settings apply to its app; correct it, or stop it"];
}

/** Accepts the prefix in any letter case, so that a wrong one can be reported. */
export function hasLabels(labels: Readonly<Record<string, string>> | null | undefined): boolean {
  return Object.keys(labels ?? {}).some((name) => /^patina\./i.test(name));
}

export function nameOf({ Name }: Container): string {
  return Name.replace(/^\//, "");
}

/** `docker compose run` copies the service's labels to a container that must not get its traffic. */
function isOneOff({ Config }: Container): boolean {
  return Config.Labels?.["com.docker.compose.oneoff"]?.toLowerCase() === "true";
}

/** `ignored` names the labels that the image has too. */
function checkLabelNames(
  labels: Labels,
  ignored: readonly string[],
  { allowsSettings = false }: ContainerContext,
): string[] {
  const settings = [...labels.keys()].filter(isSettingLabel);
  const errors = unknownLabels(labels, ["port", "network", ...settings]);
  if (!allowsSettings && settings.length > 0)
    errors.push(`patina.${settings[0]} needs sources.docker.app_settings = true`);
  // Otherwise an image could cancel an access rule by repeating the operator's label.
  const inherited = allowsSettings ? ignored.find(isSettingLabel) : undefined;
  if (inherited !== undefined)
    errors.push(
      `its image has the label patina.${inherited.slice(0, 64)}; remove it from the image`,
    );
  return errors;
}

/** A network that was selected explicitly is used anyway, because the operator may have routed it. */
function warnAboutNetwork(
  owner: Container,
  ip: string | undefined,
  context: ContainerContext,
): string[] {
  const [network] = [...addressesOf(owner)].find(([, one]) => one === ip) ?? [];
  if (network === undefined || enclosingNetworksOf(context) === null) return [];
  if (context.ownNetworks?.has(network) === true) return [];
  return [
    `Patina's container is not on the network ${network}; connect it, or requests may time out`,
  ];
}

/** Changes a machine's digest, so that it is published again when its address becomes relayed. */
function markAsRelayed(declaration: Declaration): Declaration {
  const { kind, digest } = declaration;
  return kind === "machines" ? { ...declaration, digest: `${digest}+relay` } : declaration;
}

/** Other hosts' edges keep an address while Patina is stopped here, and Docker may reassign it. */
function warnAboutReuse(
  owner: Container,
  { host, port }: { readonly host: string; readonly port: number },
  context: ContainerContext,
): string[] {
  const { NetworkMode: mode, PortBindings: bindings } = owner.HostConfig ?? {};
  const isLocal = isLoopbackHost(context.host.address) || enclosingNetworksOf(context) !== null;
  if (isLocal || mode === "host") return [];
  const isOwnIp = addressesOf(owner)
    .values()
    .some((ip) => ip === host);
  const requested = Object.values(bindings ?? {}).flatMap((list) => list ?? []);
  if (!isOwnIp && requested.some(({ HostPort }) => HostPort === String(port))) return [];
  return [
    `while Patina is stopped, Docker can give ${isOwnIp ? host : `the port ${port}`} to another container, which` +
      ' would then receive its requests from edges on other hosts; use a fixed port, as in "-p 8001:80"',
  ];
}

/** Podman reports an empty status both without a health check and before a check's first result. */
export function statusOf({ State, Config }: Container): Workload["status"] {
  const isChecked = Config.Healthcheck?.Test?.[0]?.startsWith("CMD") === true;
  const health = State.Health?.Status || (isChecked ? "starting" : "none");
  return health === "healthy" || health === "none" ? "passing" : "critical";
}

const MISCASED = /^(?!patina)[Pp][Aa][Tt][Ii][Nn][Aa]\./;
const ONE_OFF = 'it gets no requests, because "docker compose run" started it';
