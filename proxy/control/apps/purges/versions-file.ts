/** Saves the versions that the deploy watcher has handled, so that it notices deploys during a restart. */
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { readStateFile } from "#base/state-file.ts";
import type { DeployState } from "./deploy-detection.ts";

export type StateByApp = ReadonlyMap<string, DeployState>;

export class VersionsFile {
  readonly #path: string;
  #text = "{}";

  constructor(stateFolder: string) {
    this.#path = join(stateFolder, "app-versions.json");
  }

  /** Omits whatever is missing or damaged, which causes only an additional purge. */
  async read(): Promise<StateByApp> {
    const asObject = (content: unknown) => (isObject(content) ? content : null);
    const all = (await readStateFile(this.#path, asObject, { onDamage: "ignore" })) ?? {};
    this.#text = JSON.stringify(all);
    const details = isObject(all[DETAILS]) ? all[DETAILS] : {};
    return new Map(
      Object.entries(all).flatMap(([app, versions]) =>
        Array.isArray(versions) ? [[app, stateOf(versions, details[app])]] : [],
      ),
    );
  }

  /** Writes the file only if its content would change. */
  async write(states: StateByApp): Promise<void> {
    const versions = [...states].map(([app, state]) => [app, state.versions]);
    const details = [...states].map(([app, { idleVersions, ranks }]) => [
      app,
      { idle: idleVersions, ranks },
    ]);
    const all = states.size === 0 ? [] : [...versions, [DETAILS, Object.fromEntries(details)]];
    const text = JSON.stringify(Object.fromEntries(all));
    if (text === this.#text) return;
    await writeAtomically(this.#path, text, { durable: false });
    this.#text = text;
  }
}

function stateOf(versions: readonly unknown[], details: unknown): DeployState {
  const { idle, ranks } = isObject(details) ? details : {};
  return {
    versions: versions.map(String),
    idleVersions: Array.isArray(idle) ? idle.map(String) : [],
    ranks: Array.isArray(ranks) && ranks.every(isRank) ? ranks : null,
  };
}

function isRank(value: unknown): value is [string, number] {
  return Array.isArray(value) && typeof value[0] === "string" && Number.isSafeInteger(value[1]);
}

/** No app has this ID. Earlier releases ignore its value, because that is not a list. */
const DETAILS = "";
