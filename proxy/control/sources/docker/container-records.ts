/** Stores the facts about containers that the engine cannot report again after Patina restarts. */
import { z } from "zod";
import { renameDamaged, writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import { readStateFileSync } from "#base/state-file.ts";
import { hasLabels } from "./container-machine.ts";
import { containerSchema, type Container } from "./docker-engine.ts";

const record = z.object({
  /** The names of the `patina.*` labels that come from the image, which may be deleted later. */
  inherited: z.array(z.string()),
  /** Absent for a container that a release up to 0.8 has seen, which an upgrade must not withdraw. */
  isStrict: z.boolean().optional(),
  /** The stop signal that the container has received, and its `StartedAt` at that time. */
  stop: z.object({ startedAt: z.string(), atMs: z.number() }).optional(),
  /**
   * The container behind a published machine, so that the machine can be taken out of service without
   * the engine. `address` is absent once that has happened. `boot` is the result of `readBootId`.
   */
  last: z
    .object({ container: containerSchema, address: z.string().optional(), boot: z.string() })
    .optional(),
});
const file = z.object({ format: z.literal(1), containers: z.record(z.string(), record) });

export type ContainerRecord = z.infer<typeof record>;

export class ContainerRecords {
  /** Records by container ID. Call `save` after changing them. */
  readonly byId = new Map<string, ContainerRecord>();
  /** The reason why an existing file was not loaded, or null. */
  readonly loadWarning: string | null = null;
  readonly #path: string | undefined;
  #saved: string;

  /** Without a path, the records are only held in memory. */
  constructor(path: string | undefined) {
    this.#path = path;
    if (path !== undefined) this.loadWarning = this.#load(path);
    this.#saved = this.#serialize();
  }

  /** Writes the file if the records have changed. Returns the problem if that fails. */
  save(): string | null {
    const text = this.#serialize();
    if (this.#path === undefined || text === this.#saved) return null;
    try {
      writeAtomicallySync(this.#path, text, { durable: true });
      this.#saved = text;
      return null;
    } catch (error) {
      const effect = "after a restart, containers whose image was deleted cannot be published";
      return `cannot write ${this.#path}: ${errorText(error)}; ${effect}`;
    }
  }

  #load(path: string): string | null {
    let warning: string | null = null;
    const warn = (problem: string) => (warning = `${problem}; ${REREAD}`);
    const saved = readStateFileSync(path, file, {
      onDamage: () => warn(`${path} is damaged, and was renamed to ${renameDamaged(path)}`),
      onReadError: (error) => warn(`cannot read ${path}: ${error.message}`),
    });
    for (const [id, one] of Object.entries(saved?.containers ?? {})) this.byId.set(id, one);
    return warning;
  }

  #serialize(): string {
    return JSON.stringify({ format: 1, containers: Object.fromEntries(this.byId) });
  }
}

export function inheritedLabelsOf(
  { Config }: Container,
  names: readonly string[],
): Record<string, string> {
  return Object.fromEntries(names.map((name) => [name, Config.Labels?.[name] ?? ""]));
}

/** Returns a container without the labels of other programs, which can be large or secret. */
export function withOwnLabels(container: Container): Container {
  const all = Object.entries(container.Config.Labels ?? {});
  const Labels = Object.fromEntries(all.filter(([name, value]) => hasLabels({ [name]: value })));
  return { ...container, Config: { ...container.Config, Labels } };
}

const REREAD = "the labels of all images are read from Docker again";
