/**
 * Deploys and removes apps in one region. Every app has a new name, address and certificate, and worker
 * hosts are replaced too. The number of live objects is constant, so anything that an edge retains appears
 * as growth.
 */
import {
  type CustomCertificate,
  makeCustomCertificate,
} from "#proxy/testing/custom-certificates.ts";
import { ADMIN_HEADERS } from "../support/admin-token.ts";
import type { Host } from "../support/local-cluster.ts";
import { type SoakMachine, startSoakMachine } from "./machine.ts";

type ChurnHost = Pick<Host, "name" | "api" | "put" | "stop">;

export interface ChurnOptions {
  /** The host that publishes apps, hostnames and certificates. Its name starts each app's name. */
  readonly edge: ChurnHost;
  readonly issuer: CustomCertificate;
  /** Starts a host for the next machines. Without it, the edge publishes the machines. */
  readonly startWorker?: () => Promise<Host>;
}

interface Deployment {
  readonly app: string;
  readonly host: ChurnHost;
  readonly machine: SoakMachine;
}

export class Churn {
  /** Number of apps deployed so far. */
  apps = 0;
  /** Number of worker hosts started so far. */
  hosts = 0;
  readonly #options: ChurnOptions;
  readonly #region: string;
  /** Live apps, oldest first. */
  readonly #live: Deployment[] = [];
  #host: ChurnHost;

  constructor(options: ChurnOptions) {
    this.#options = options;
    this.#region = options.edge.name;
    this.#host = options.edge;
  }

  /**
   * Publishes the permanent apps `REGION-web`, `REGION-h2`, `REGION-broken` and `REGION-pool`, and
   * the first short-lived apps.
   */
  async start(): Promise<void> {
    for (const name of ["web", "h2", "broken", "pool"]) {
      const app = `${this.#region}-${name}`;
      await this.#putMachine(app, app, await startSoakMachine(name === "h2" ? "h2c" : "http"));
      await this.#options.edge.put(`hostnames/${app}.test`, { app });
    }
    while (this.apps < LIVE_APPS) await this.step();
  }

  /** Deploys an app, adds its machine to the pool, and removes the oldest app. */
  async step(): Promise<void> {
    const { edge, issuer, startWorker } = this.#options;
    if (startWorker !== undefined && this.apps >= this.hosts * APPS_PER_HOST) {
      this.#host = await startWorker();
      this.hosts += 1;
    }
    const app = `${this.#region}-app${++this.apps}`;
    const machine = await startSoakMachine(this.apps % 4 === 0 ? "h2c" : "http");
    this.#live.push({ app, host: this.#host, machine });
    await this.#putMachine(`pool-${app}`, `${this.#region}-pool`, machine);
    await this.#putMachine(app, app, machine);
    await edge.put(`apps/${app}`, { settings: { cache: true, compression: true } });
    await edge.put(`hostnames/${app}.test`, { app });
    const leaf = await makeCustomCertificate({
      subject: `CN=${app}`,
      issuer,
      names: [`${app}.test`],
    });
    await edge.put(`certificates/${app}.test`, { certificate: leaf.pem, key: leaf.keyPem });
    while (this.#live.length > LIVE_APPS) await this.#removeOldest();
  }

  /** Returns an app that is neither just deployed nor about to be removed. `share` is from 0 to 1. */
  liveApp(share: number): string {
    return (this.#live[Math.floor(LIVE_APPS * (0.2 + 0.5 * share))] as Deployment).app;
  }

  async #putMachine(id: string, app: string, { address, protocol }: SoakMachine): Promise<void> {
    const services = [{ name: "web", address, protocol, hard_limit: 200 }];
    await this.#host.put(`machines/${id}`, { app, state: "started", services });
  }

  /** Removes the oldest app, and its host if that has no other app. The next step retries a failure. */
  async #removeOldest(): Promise<void> {
    const { edge } = this.#options;
    const { app, host, machine } = this.#live[0] as Deployment;
    const paths = [`certificates/${app}.test`, `hostnames/${app}.test`, `apps/${app}`];
    paths.push(`machines/${app}?take_over=true`, `machines/pool-${app}?take_over=true`);
    for (const path of paths) await remove(edge, path);
    if (this.#live[1]?.host !== host) {
      await host.stop();
      await remove(edge, `nodes/${host.name}?take_over=true`);
    }
    machine.close();
    this.#live.shift();
  }
}

/** Deletes an object, unless it does not exist. */
export async function remove({ api }: Pick<Host, "api">, path: string): Promise<void> {
  const { statusCode, body } = await api.request({
    method: "DELETE",
    path: `/v1/${path}`,
    headers: ADMIN_HEADERS,
  });
  const text = await body.text();
  if (statusCode >= 300 && statusCode !== 404) throw new Error(`DELETE ${path} failed: ${text}`);
}

const LIVE_APPS = 20;
const APPS_PER_HOST = 90;
