/**
 * Reads the JSON files in which Patina stores its own state. A power failure, a rollback or an edit can leave
 * any content in them, so each caller must provide a schema and decide what damage means.
 */
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { parseSecretJson } from "./text/secrets.ts";

/**
 * A zod schema, or a function that returns null for invalid content, for code that must not load zod. It has
 * to accept the files of all releases, and unknown fields.
 */
type Schema<State> =
  | { safeParse(content: unknown): { readonly data?: State } }
  | ((content: unknown) => State | null);

/** Unless the reaction throws, the file is treated as missing. */
type Reaction = "ignore" | "throw" | ((error: NodeJS.ErrnoException) => void);

interface DamagePolicy {
  /** Applies to invalid content. It must throw if a missing file would allow more access. */
  readonly onDamage: Reaction;
  /** Applies if the file exists but cannot be read. The default is `throw`. */
  readonly onReadError?: Reaction;
}

/** Returns the validated content, or null if the file does not exist. Errors never quote the content. */
export function readStateFile<State extends object>(
  path: string,
  schema: Schema<State>,
  policy: DamagePolicy,
): Promise<State | null> {
  return readFile(path, "utf8").then(
    (text) => parse(text, schema, policy),
    (error: unknown) => handleReadError(error, policy),
  );
}

/** Like `readStateFile`, but blocks the thread. */
export function readStateFileSync<State extends object>(
  path: string,
  schema: Schema<State>,
  policy: DamagePolicy,
): State | null {
  let text: string;
  try {
    text = readFileSync(path, "utf8");
  } catch (error) {
    return handleReadError(error, policy);
  }
  return parse(text, schema, policy);
}

/** Returns a schema for an object whose listed fields have these types. */
export function objectWith<State>(types: {
  readonly [Name in keyof State]?: "string" | "number";
}): Schema<State> {
  return (content) => {
    const fields = (content ?? {}) as Readonly<Record<string, unknown>>;
    const isValid = Object.entries(types).every(([name, type]) => typeof fields[name] === type);
    return isValid ? (content as State) : null;
  };
}

function parse<State>(
  text: string,
  schema: Schema<State>,
  { onDamage }: DamagePolicy,
): State | null {
  try {
    const content = parseSecretJson(text);
    const state = typeof schema === "function" ? schema(content) : schema.safeParse(content).data;
    if (state === null || state === undefined) throw new Error("the content has an unknown format");
    return state;
  } catch (error) {
    return react(onDamage, error);
  }
}

function handleReadError(error: unknown, { onReadError = "throw" }: DamagePolicy): null {
  return (error as NodeJS.ErrnoException).code === "ENOENT" ? null : react(onReadError, error);
}

function react(reaction: Reaction, error: unknown): null {
  if (reaction === "throw") throw error;
  if (reaction !== "ignore") reaction(error as Error);
  return null;
}
