/**
 * `patina join-kubernetes`: prepares a node of the Helm chart at every start of its pod.
 *
 * With a CA in the Secret or on its disk, the node becomes a signer. Otherwise it joins with the token. It
 * creates a CA only if there is no token either, and no edge has run in this installation.
 */
import { existsSync, readFileSync, renameSync, rmSync } from "node:fs";
import { join as joinPath } from "node:path";
import { parse, stringify } from "smol-toml";
import { assert, errorText, PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { signerSection } from "#proxy/config/enrollment-sections.ts";
import { kubernetesSection } from "#proxy/config/kubernetes-section.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { decodeToken } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { writePrivately } from "#proxy/control/hosts/enrollment/record-files.ts";
import { ApiClient, apiAccessOf, hasStatus } from "#proxy/control/sources/kubernetes/api-client.ts";
import { ensureApiToken } from "#proxy/control/sources/kubernetes/api-token-secret.ts";
import { CaSecret } from "#proxy/control/sources/kubernetes/ca-secret.ts";
import { loadConfig, setKey } from "../../config/config-file.ts";
import { environmentOverrides, overridesFromFlags } from "../../config/overrides.ts";
import { announceArrival } from "../../enrollment/announce-arrival.ts";
import * as boot from "../../enrollment/boot.ts";
import * as files from "../../enrollment/host-files.ts";
import { print, remark } from "../../terminal/output.ts";
import { describeSigner, type InitOptions } from "./init.ts";
import { join } from "./join.ts";
import { createSigner, reboot, untilAccepted } from "./restore-signer.ts";

type Options = files.HostOptions & { readonly region: string };

interface Node extends ReturnType<typeof describeSigner> {
  readonly paths: files.HostPaths;
  readonly options: InitOptions;
  readonly directory: CaDirectory;
  readonly secret: CaSecret;
  /** `NAMESPACE/NAME` of the Secret. */
  readonly key: string;
  readonly hasJoined: boolean;
  /** Empty if there is no join token. */
  readonly token: string;
}

export async function joinKubernetes(flags: Options): Promise<void> {
  const { ca_secret_name: key, ...config } = settingsFromEnvironment();
  if (key === undefined)
    throw usageError("set PATINA__SOURCES__KUBERNETES__CA_SECRET_NAME to NAMESPACE/NAME");
  const options = { ...flags, role: "edge", join: true, ephemeral: EXPIRY } as const;
  const paths = files.hostPathsOf(options);
  const directory = new CaDirectory(joinPath(paths.dataDirectory, "ca"));
  const client = new ApiClient(apiAccessOf(config));
  const node: Node = {
    ...describeSigner(paths, options),
    paths,
    options,
    directory,
    key,
    secret: new CaSecret(client, key, directory.path),
    hasJoined: existsSync(paths.configFile),
    token: process.env["JOIN_TOKEN"]?.trim() ?? "",
  };
  try {
    if (node.hasJoined) requireRegion(node);
    if (node.hasJoined) await syncIfPossible(node);
    else await whileApiFails(() => obtainCa(node, client, config.lease));
    const isSigner = (await directory.global()) !== null;
    if (isSigner) await becomeSigner(node);
    else if (!node.hasJoined || decodeToken(node.token) !== null)
      await join(node.token, {
        isChart: true,
        ...flags,
        ...(node.hasJoined && { name: undefined }),
        set: [],
        wait: "10m",
      });
    else print("This node has already joined. Without a join token, it must keep its address.");
    requireRegion(node);
    await updateConfig(node, isSigner);
    // The kubelet reads this Secret to start the next container, so waiting for the API delays nothing.
    const tokenSecret = process.env["API_TOKEN_SECRET"];
    if (tokenSecret) await whileApiFails(() => ensureApiToken(client, tokenSecret));
  } finally {
    await client.close();
  }
}

function settingsFromEnvironment() {
  const config: { sources?: { kubernetes?: object } } = {};
  for (const { key, value } of environmentOverrides(process.env))
    setKey(config, key.split("."), value);
  const { data, error } = kubernetesSection.safeParse(config.sources?.kubernetes ?? {});
  if (error === undefined) return data;
  const lines = error.issues.map(
    (one) => `sources.kubernetes.${one.path.join(".")}: ${one.message}`,
  );
  throw usageError(lines.join("\n"));
}

/** Copies the CA to a new node, unless it joins with a token. */
async function obtainCa(node: Node, client: ApiClient, lease: string): Promise<void> {
  const { secret, key, token, admission } = node;
  // The Lease is read first, because in a new installation it is created after the Secret.
  const path = `/apis/coordination.k8s.io/v1/namespaces/${lease.replace("/", "/leases/")}`;
  const hasRun = await client.call(path).then(
    () => true,
    (error: unknown) => (hasStatus(error, 404) ? false : Promise.reject(error)),
  );
  if ((await secret.sync()) || token !== "") return;
  if (hasRun) {
    const fixes = [
      "during an upgrade, delete the pod on the node that has the CA, so that it creates the Secret",
      "otherwise, restore the Secret or the join token",
      `to start a new cluster instead, delete the Lease ${lease}`,
    ];
    const text = `edges have run here, but there is neither the Secret ${key} nor a join token`;
    throw new PatinaError("SIGNER_STATE", [text, ...fixes].join("; "));
  }
  await secret.create(admission.region);
  if (!(await secret.sync())) throw new Error(`the Secret ${key} has been deleted`);
}

async function becomeSigner(node: Node): Promise<void> {
  const { paths, options, directory, key, admission } = node;
  if ((await directory.ofRegion(admission.region)) === null) {
    const known = (await directory.regions()).join(", ");
    const text = `the Secret ${key} has no CA for the region ${admission.region}, only for ${known}`;
    throw usageError(`${text}; correct the value region`);
  }
  const pin = decodeToken(node.token)?.pin;
  if (pin !== undefined && !(await directory.all()).some((one) => one.pin === pin))
    remark(
      `warning: the join token is for another cluster than the Secret ${key}, and is ignored. To use it,` +
        " uninstall the chart, delete that Secret, and empty the nodes' data directories.",
    );
  const section = signerSection.parse({
    ...node.section,
    ca_dir: directory.path,
    name_grace_ms: NAME_GRACE_MS,
  });
  if (!node.hasJoined) return await admit(node, section);
  const { config } = loadConfig({ file: paths.configFile, mode: "agent" });
  await reboot(config, section, { paths, members: [], waitMs: boot.BOOT_WAIT_MS, options });
  await syncIfPossible(node);
}

/** The Secret has the removals and revocations, so the new signer needs no member to confirm them. */
async function admit(node: Node, config: Parameters<typeof createSigner>[0]): Promise<void> {
  const { paths, admission, addresses, section, secret } = node;
  const signer = createSigner(config, {
    ...admission,
    members: [],
    self: addresses["gossip.addr"],
  });
  await signer.census?.refresh();
  const keys = await files.generateHostKeys();
  const request = files.keyRequestsOf(keys, addresses);
  const register = () =>
    untilAccepted(() => signer.admitSigner(admission, request), boot.BOOT_WAIT_MS);
  await register();
  await whileApiFails(() => secret.sync());
  // The second grant lists the nodes that have stored their records first, so only one starts without peers.
  const grant = await register();
  assert("gossip" in grant, "an edge is a member");
  await files.writeHostFiles(paths, keys, { grant, addresses, signer: section, isChart: true });
  await announceArrival(paths.configFile, grant);
  print(`Joined as the edge ${admission.name} at ${admission.ip}, with the Secret ${node.key}.`);
}

/** A node that has joined must be able to start while the API server is down. */
async function syncIfPossible({ secret, key }: Node): Promise<void> {
  try {
    await secret.sync();
  } catch (error) {
    if (error instanceof PatinaError) throw error;
    remark(`warning: cannot use the Secret ${key}: ${errorText(error)}`);
  }
}

/** The chart's permissions can take effect after its pods have started. */
function whileApiFails<T>(attempt: () => Promise<T>): Promise<T> {
  const isTemporary = (error: unknown): boolean => !(error instanceof PatinaError);
  return boot.retry(attempt, { waitMs: API_WAIT_MS, isTemporary });
}

/** The token decides the region, and two clusters in one region would remove each other's routes. */
function requireRegion({ paths, admission }: Node): void {
  const { node, region } = loadConfig({ file: paths.configFile, mode: "agent" }).config.replica;
  if (region.toLowerCase() === admission.region) return;
  throw usageError(
    `this node has joined the region ${region}; correct the value region, or empty the node's data directory,` +
      ` run patina hosts remove ${node} on a signer, and use a join token for ${admission.region}`,
  );
}

/** The keys are in the file, and not in variables, so that commands in the pod see the same config. */
async function updateConfig({ paths, options, section }: Node, isSigner: boolean): Promise<void> {
  const config = parse(readFileSync(paths.configFile, "utf8"));
  const before = stringify(config);
  if (isSigner) config["signer"] ??= section;
  for (const { key, value } of overridesFromFlags(options.set ?? []))
    setKey(config, key.split("."), value);
  if (stringify(config) === before) return;
  const draft = `${paths.configFile}.new`;
  try {
    await writePrivately(draft, `${stringify(config)}\n`);
    loadConfig({ file: draft });
    renameSync(draft, paths.configFile);
  } finally {
    rmSync(draft, { force: true });
  }
}

/** An expiry deletes the machines of a dead publisher, so it must outlast an outage of the API server. */
const EXPIRY = "24h";
/** Kubernetes gives a name to only one node at a time. */
const NAME_GRACE_MS = 1_000;
const API_WAIT_MS = 60_000;
