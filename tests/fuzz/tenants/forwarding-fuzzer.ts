/**
 * Fuzzes the isolation between two customers when members forward their writes.
 *
 * The hostile customer has cluster tokens for one host, and sends each write to a random member, with random hosts in
 * its body. The bank's objects must not change, no response may name their host, and the customer's machines with
 * services must all be on its own host.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import { until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";
import { type HostileWrite, hostileWrites } from "./hostile-writes.ts";
import { serve } from "./platform.ts";
import { BANK_HOSTS } from "./protected-apps.ts";
import { OWN_APPS } from "./vocabulary.ts";

/** The edge is the coordinator. */
const [EDGE, BANK_HOST, OWN_HOST] = ["first", "vault", "worker"];
const MEMBERS = [EDGE, BANK_HOST, OWN_HOST];
const BANK_PATHS = ["apps/bank", "machines/bank-1", ...BANK_HOSTS.map((one) => `hostnames/${one}`)];

interface Addresses {
  readonly ownAddress: string;
  readonly bankAddress: string;
}

export class ForwardingFuzzer {
  /** Counts of the API's responses by status, and of the writes that another member has committed. */
  readonly tally: Record<string, number> = {};
  readonly #cluster: TokenCluster;
  readonly #addresses: Addresses;
  readonly #tokens = new Map<string, string>();
  #bank = "";

  private constructor(cluster: TokenCluster, addresses: Addresses) {
    this.#cluster = cluster;
    this.#addresses = addresses;
  }

  static async start(stack: TestStack): Promise<ForwardingFuzzer> {
    const cluster = await TokenCluster.start({ workers: [BANK_HOST, OWN_HOST] });
    stack.defer(() => cluster[Symbol.asyncDispose]());
    const listen = () => serve(stack, "127.0.0.1", (_request, response) => response.end());
    const addresses = { ownAddress: await listen(), bankAddress: await listen() };
    const fuzzer = new ForwardingFuzzer(cluster, addresses);
    await fuzzer.#publishBank();
    for (const app of OWN_APPS) {
      const hostnames = app === "blog" ? ["**.apps.test", "*"] : ["*.apps.test"];
      const grants = { hostnames, networks: ["127.0.0.1"], loopback_ports: ["1024-65535"] };
      // The write quota follows the clock, and would make a case depend on the earlier ones.
      const quotas = { writes_per_minute: null, settings_bytes_max: null };
      const fields = { name: app, scope: "app", app, hosts: [OWN_HOST], ...grants, ...quotas };
      const token = await cluster.createToken(fields);
      for (const member of MEMBERS) await cluster.untilStatus(member, token, 200);
      fuzzer.#tokens.set(app, token);
    }
    return fuzzer;
  }

  /** Returns a description of the failure, or "" if the case passes. */
  async check(seed: number, index: number): Promise<string> {
    const random = createPrng([seed, index]);
    const { ownAddress, bankAddress } = this.#addresses;
    const writes = random.shuffle([
      ...hostileWrites({
        random,
        isCollision: false,
        settings: random.sample(APP_SETTINGS.names, 4),
        ownAddress,
        foreignAddresses: [bankAddress],
      }),
      ...placementWrites(random, ownAddress),
    ]);
    await this.#reset();
    for (const write of writes) {
      const problem = await this.#send(random.pick(MEMBERS) ?? EDGE, withHost(random, write));
      if (problem !== "") return problem;
    }
    if ((await this.#readBank()) !== this.#bank) return "the bank's objects have changed";
    for (const member of [EDGE, BANK_HOST]) {
      const { json } = await this.#cluster.call(member, `GET /v1/machines?node=${member}`);
      const stray = (json.machines as { id: string; services: unknown[] }[]).find(
        ({ id, services }) => id !== "bank-1" && services.length > 0,
      );
      if (stray !== undefined) return `the machine ${stray.id} is on ${member}`;
    }
    return "";
  }

  async #send(member: string, { app, method, path, body }: HostileWrite): Promise<string> {
    const options = { token: this.#tokens.get(app), body };
    const { status, text, json, headers } = await this.#cluster.call(
      member,
      `${method} /v1/${path}`,
      options,
    );
    const writer = String(headers["patina-version"] ?? "").split(":")[0];
    const { actor } = (await this.#cluster.call(member, `GET /v1/nodes/${member}`)).json;
    this.#count(`API ${status}`);
    if (writer !== "" && writer !== actor.replaceAll("-", "")) this.#count("forwarded");
    // A deploy that runs out of its short time, and a drain of a denied machine, also have the status 504.
    const isFault = status >= 500 && !["DEPLOY_FAILED", "DRAIN_TIMEOUT"].includes(json?.code);
    const isLeak = text.includes(BANK_HOST) && !JSON.stringify(body ?? {}).includes(BANK_HOST);
    if (!isFault && !isLeak && (status === 200 || typeof json?.code === "string")) return "";
    return `${app}: ${method} ${path} through ${member} got ${status} ${text.slice(0, 300)}`;
  }

  async #publishBank(): Promise<void> {
    const services = [{ name: "web", address: this.#addresses.bankAddress }];
    for (const path of BANK_PATHS) {
      const body = path.startsWith("apps/")
        ? { settings: { ip_allow: ["192.0.2.0/24"] } }
        : { app: "bank", ...(path.startsWith("machines/") && { state: "started", services }) };
      const { status, text } = await this.#cluster.call(BANK_HOST, `PUT /v1/${path}`, { body });
      if (status !== 200) throw new Error(`cannot publish ${path}: ${text}`);
    }
    for (const member of MEMBERS) {
      for (const path of [...BANK_PATHS, ...MEMBERS.map((one) => `nodes/${one}`)])
        await until(
          `${member} has ${path}`,
          async () => (await this.#cluster.call(member, `GET /v1/${path}`)).status === 200,
        );
    }
    this.#bank = await this.#readBank();
  }

  async #readBank(): Promise<string> {
    const read = BANK_PATHS.map((path) => this.#cluster.call(BANK_HOST, `GET /v1/${path}`));
    return (await Promise.all(read)).map(({ text }) => text).join("\n");
  }

  /** Removes what the last case has written. Deleting the apps would revoke their tokens. */
  async #reset(): Promise<void> {
    const token = this.#cluster.admin;
    for (const app of OWN_APPS) {
      await this.#cluster.call(EDGE, `PUT /v1/apps/${app}`, { token, body: {} });
      for (const kind of ["hostnames", "machines"]) {
        const { json } = await this.#cluster.call(EDGE, `GET /v1/${kind}?app=${app}`);
        for (const { id } of json[kind] as { id: string }[])
          await this.#cluster.call(EDGE, `DELETE /v1/${kind}/${encodeURIComponent(id)}`, { token });
      }
    }
  }

  #count(key: string): void {
    this.tally[key] = (this.tally[key] ?? 0) + 1;
  }
}

/** Returns writes that make a member choose a host. */
function placementWrites(random: Prng, address: string): HostileWrite[] {
  const app = random.pick(["shop", "blog"] as const) ?? "shop";
  const machine = { app, state: "started", services: [{ name: "web", address }] };
  const post = (path: string, body?: object): HostileWrite => ({ app, method: "POST", path, body });
  return [
    ...[1, 1, 2, 3].map((at): HostileWrite => ({
      app,
      method: "PUT",
      path: `machines/${app}-${at}`,
      body: machine,
    })),
    { app, method: "DELETE", path: `machines/${app}-2` },
    { app, method: "PATCH", path: "apps/bank", body: { unset: ["ip_allow"] } },
    { app, method: "GET", path: `apps/bank/handover?node=${BANK_HOST}` },
    post(`machines/${app}-1/cordon`),
    post("machines/bank-1/drain"),
    post("drains", { machines: ["bank-1"] }),
    post("hostnames/bank.test/take-over"),
    ...[app, "bank"].map((target) => post(`apps/${target}/deploy?timeout=1ms`, { to: address })),
  ];
}

/** Adds a random host to most of the writes that can name one. */
function withHost(random: Prng, write: HostileWrite): HostileWrite {
  const canName = write.body !== undefined && /^machines\/|\/deploy\?/.test(write.path);
  const node = random.pick([undefined, undefined, OWN_HOST, EDGE, BANK_HOST, "", "nowhere", 7]);
  return canName ? { ...write, body: { ...(write.body as object), node } } : write;
}
