/** Deploys a permanent app, and replaces preview apps, on a worker host. The number of live objects is constant. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { send } from "#tests/support/request-fixture.ts";
import { callApi } from "../../support/local-cluster.ts";
import { remove } from "../churn.ts";
import { type SoakMachine, startSoakMachine } from "../machine.ts";
import type { ProbedHost } from "./probed-host.ts";

export class Releases {
  readonly #host: ProbedHost;
  readonly #httpPort: number;
  /** Live previews, oldest first. */
  readonly #previews: { readonly app: string; readonly machine: SoakMachine }[] = [];
  /** The machines of each permanent app that may still serve. */
  readonly #machinesByApp = new Map<string, SoakMachine[]>();
  #previewCount = 0;

  /** `httpPort` belongs to the edge. */
  constructor(host: ProbedHost, httpPort: number) {
    this.#host = host;
    this.#httpPort = httpPort;
    this.#writeSite("commanded", { tls: "off" });
  }

  /** Deploys with an address, as `patina deploy --to` does. */
  deployByCommand(): Promise<void> {
    return this.#deploy("commanded", (to) => ({ to, check: "/" }));
  }

  /** Changes the backend in a site file, and waits for the switch. */
  deployByEdit(): Promise<void> {
    return this.#deploy("edited", (backends) => {
      this.#writeSite("edited", { backends, check: "/", tls: "off" });
      return {};
    });
  }

  /** Adds a site with an internal certificate, reads it with a new app token, and removes the oldest preview. */
  async replacePreview(): Promise<void> {
    const app = `preview-${++this.#previewCount}`;
    const machine = await startSoakMachine("http");
    this.#previews.push({ app, machine });
    const tls = this.#previewCount % 2 === 0 ? "internal" : "off";
    this.#writeSite(app, { backends: machine.address, check: "/", tls });
    for (const old of this.#previews.splice(0, this.#previews.length - LIVE_PREVIEWS)) {
      rmSync(this.#siteFile(old.app));
      old.machine.close();
    }
    await this.#readWithToken(app);
    for (const live of this.#previews.slice(1, 3))
      await send(this.#httpPort, "/", { headers: { host: `${live.app}.test` } });
  }

  async #deploy(app: string, prepare: (address: string) => object): Promise<void> {
    const machine = await startSoakMachine("http");
    const machines = this.#machinesByApp.getOrInsert(app, []);
    machines.push(machine);
    const body = prepare(machine.address);
    const text = await callApi(this.#host, { method: "POST", path: `apps/${app}/deploy`, body });
    if (!text.includes('"result":')) throw new Error(text.trim().split("\n").at(-1));
    for (const old of machines.splice(0, machines.length - 1)) old.close();
    await send(this.#httpPort, "/", { headers: { host: `${app}.test` } });
  }

  async #readWithToken(app: string): Promise<void> {
    const body = { name: app, scope: "app", app };
    const created = await callApi(this.#host, { method: "POST", path: "tokens", body });
    const headers = { authorization: `Bearer ${(JSON.parse(created) as { token: string }).token}` };
    const path = `/v1/machines?app=${app}`;
    const response = await this.#host.api.request({ method: "GET", path, headers });
    const text = await response.body.text();
    await remove(this.#host, `tokens/${app}`);
    if (response.statusCode !== 200) throw new Error(`GET ${path} failed: ${text}`);
  }

  #writeSite(app: string, fields: object): void {
    const sites = [{ app, hostnames: `${app}.test`, ...fields }];
    writeAtomicallySync(this.#siteFile(app), JSON.stringify({ sites }), {
      durable: false,
      mode: 0o600,
    });
  }

  #siteFile(app: string): string {
    return join(this.#host.directory, "sites", `${app}.json`);
  }
}

const LIVE_PREVIEWS = 10;
