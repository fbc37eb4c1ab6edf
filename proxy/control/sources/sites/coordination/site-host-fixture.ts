/** Test fixture: a host with a real store, whose watched directory declares a shared site. */
import assert from "node:assert";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { vi } from "vitest";
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { PublishingFixture } from "../../../apps/objects/publishing-fixture.ts";
import { FileSource } from "../../files/file-source.ts";
import { describeHandover } from "../../handover-state.ts";
import type { Reconciler } from "../../reconciler.ts";

export class Host {
  readonly directory = mkdtempSync(join(tmpdir(), "patina-sites-"));
  readonly fixture: PublishingFixture;
  /** Number of this host's commits that the other hosts have received. */
  sent = 0;
  /** Applies after a restart. A host of 0.8 without the key has `standard`. */
  profile: "standard" | "relaxed" = "standard";
  readonly #app: () => string;
  #source!: FileSource;
  #reconciler!: Reconciler;

  /** `app` returns the ID of the current test's site. */
  constructor(fixture: PublishingFixture, app: () => string) {
    this.#app = app;
    this.fixture = fixture;
    writeFileSync(join(this.directory, "example.yaml"), "sites: []");
    this.#open();
  }

  get reconciler(): Reconciler {
    return this.#reconciler;
  }

  /** Writes version N of the site, which allows the network `10.N.0.0/16` and has the alias `vN`. */
  write(version: number, more: object = {}, others: object[] = []): void {
    const hostnames = [this.#app(), `v${version}.${this.#app()}`];
    const site = { hostnames, backends: "192.0.2.1:80", ip_allow: `10.${version}.0.0/16`, ...more };
    writeFileSync(join(this.directory, "site.json"), JSON.stringify({ sites: [site, ...others] }));
  }

  /** Defines the site's app in the long form. */
  writeApp(settings: object): void {
    const content = JSON.stringify({ apps: [{ id: this.#app(), settings }] });
    writeFileSync(join(this.directory, "site.json"), content);
  }

  /** Returns the problems that would fail a deploy of the app. */
  async deployProblems(appId: string): Promise<readonly string[]> {
    const [pass, { publisher }] = [this.#reconciler.lastPass, this.fixture];
    return (await describeHandover(appId, { source: "files", pass, publisher })).problems;
  }

  delete(): void {
    rmSync(join(this.directory, "site.json"), { force: true });
  }

  /** With `isRestored`, the claims expire, as they do after a restore or a rollback. */
  async restart({ isRestored = false } = {}): Promise<void> {
    const { publisher } = this.fixture;
    for (const { claim, ...origin } of isRestored ? [...publisher.origins.values()] : [])
      await publisher.saveOrigin({ ...origin, claim: claim && { ...claim, digest: "" } });
    await this.fixture.restart();
    this.#open();
  }

  async run(): Promise<void> {
    for (const update of [this.#source.scan(), this.#source.scan()])
      if (update !== null) await this.#reconciler.update(update);
    await this.#reconciler.retry();
    const countWaits = () => {
      const { lastPass } = this.#reconciler;
      assert(lastPass !== null);
      const { waits, kept } = lastPass;
      const { closed, publisher } = this.fixture;
      // A handover does not end if an address is closed, or if the pass could not publish a new machine.
      const finishing = [...kept.values()].filter(({ next }) =>
        next.every(({ machine }) => publisher.records.get("machines", machine.id)),
      );
      return waits.size + (closed.size === 0 ? finishing.length : 0);
    };
    await vi.waitUntil(() => countWaits() === 0, { timeout: 60_000, interval: 10 });
    await this.#reconciler.retry();
  }

  /** Returns the app's version and those of its aliases, such as "2 2", or "" if the site does not exist. */
  async versions(): Promise<string> {
    const { backend } = this.fixture.base;
    const settings = (await backend.get("apps", this.#app()))?.settings ?? "";
    const hostnames = await backend.list("hostnames", { appId: this.#app(), after: "", limit: 10 });
    const aliases = hostnames.flatMap(({ id }) => /^v(\d)/.exec(id)?.[1] ?? []).toSorted();
    return [/10\.(\d)\./.exec(settings)?.[1] ?? [], aliases].flat().join(" ");
  }

  /** Returns the app to which the site's original hostname leads. */
  async servingApp(): Promise<StoredObject<"apps"> | null> {
    const { backend } = this.fixture.base;
    const hostname = await backend.get("hostnames", this.#app());
    return hostname && (await backend.get("apps", hostname.appId));
  }

  /** Returns the objects that requests for the site's original hostname need, and that do not exist. */
  async missing(): Promise<string[]> {
    const { id, settings } = (await this.servingApp()) ?? { id: "", settings: "" };
    const services = [...(settings ?? "").matchAll(/"service":"(.*?)"/g)].map((match) => match[1]);
    const needed = [id, ...["web", ...services].map((name) => `${id}/${name}`)];
    if (settings?.includes("forward_auth")) needed.push(`${id}:auth`, `${id}:auth/web`);
    const present = [
      ...(await this.fixture.ids("apps")),
      ...(await this.#machines()).map((one) => `${one.appId}/${one.services[0]?.name}`),
    ];
    if (present.includes(`${id}/api`) && !(await this.servingApp())?.defaultService)
      needed.push("a default service");
    return needed.filter((one) => !present.includes(one));
  }

  /** Returns the host of each of the site's machines. */
  async machineHosts(): Promise<string[]> {
    return (await this.#machines()).map(({ nodeId }) => nodeId);
  }

  async #machines(): Promise<StoredObject<"machines">[]> {
    const all = await this.fixture.base.backend.list("machines", { after: "", limit: 100 });
    return all.filter(({ appId }) => appId.includes(this.#app()));
  }

  #open(): void {
    this.#reconciler = this.fixture.reconciler("files");
    const published = this.#reconciler.publishedUnits();
    const { nodeId } = this.fixture.publisher;
    this.#source = new FileSource(this.directory, published, nodeId, [], {
      limit_profile: this.profile,
    });
  }
}
