/**
 * Validates the bodies of the object routes. A large body is parsed on a worker thread, which loads this
 * module by its URL.
 */
import { type BlockListChange, readBlockListChange } from "#model/rows/block-list.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { Result } from "#base/result.ts";
import type { ApiRequest } from "#replica/api/server/api-request.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import type { UncheckedPatch } from "./documents/app-settings.ts";
import type { ReadDocument } from "./documents/documents.ts";

type ObjectBodyTask =
  | {
      readonly kind: "document";
      readonly objectKind: ObjectKind;
      readonly id: string;
      readonly isStrict?: boolean;
    }
  | { readonly kind: "patch" }
  | { readonly kind: "blockList"; readonly isReplacement: boolean };

export interface ValueByKind {
  readonly document: ReadDocument<ObjectKind> & {
    /** The errors that apply only if the write would remove an access rule. */
    readonly errorsIfProtected?: readonly string[];
  };
  readonly patch: UncheckedPatch;
  readonly blockList: BlockListChange;
}

/** A valid body, or the list of its errors. */
export type ObjectBody<Kind extends keyof ValueByKind> = Result<
  ValueByKind[Kind],
  readonly string[]
>;

/** Loaded on first use, because the document schemas make up a fifth of the thread's heap. */
const loadDocuments = lazyImport(() => import("./documents/documents.ts"));

/** Receives and validates a request's body. Rejects like `BodyReader.read`. */
export async function readObjectBody<Task extends ObjectBodyTask>(
  { bodies, message }: Pick<ApiRequest, "bodies" | "message">,
  options: Task,
): Promise<ObjectBody<Task["kind"]>> {
  const bytesMax = options.kind === "blockList" ? BLOCK_LIST_BYTES_MAX : undefined;
  // The dropped value of a repeated key could be an access rule.
  const requiresUniqueKeys =
    options.kind === "patch" || (options.kind === "document" && options.objectKind === "apps");
  const { value } = await bodies.read(message, {
    kind: "module",
    url: import.meta.url,
    options,
    bytesMax,
    requiresUniqueKeys,
  });
  return value as ObjectBody<Task["kind"]>;
}

/** Called by the API's body reader, on the thread that has parsed the JSON. */
export async function parseBody(
  json: unknown,
  task: ObjectBodyTask,
): Promise<ObjectBody<keyof ValueByKind>> {
  if (task.kind === "blockList") return readBlockListChange(json, task.isReplacement);
  const { nullSettingsProblems, readDocument, readPatch } = await loadDocuments();
  if (task.kind === "patch") {
    const read = readPatch(json);
    return read.ok ? read : { ok: false, error: truncateList(read.error) };
  }
  const { objectKind, id, isStrict = false } = task;
  const read = readDocument(objectKind, id, json, { isStrict, acceptsPrinted: true });
  if (!read.ok) return { ok: false, error: truncateList(read.error) };
  const errorsIfProtected = nullSettingsProblems(objectKind, json);
  const { document, warnings } = read.value;
  return { ok: true, value: { document, warnings: truncateList(warnings), errorsIfProtected } };
}

/** Truncates a list of errors or warnings, whose length is otherwise controlled by the client. */
function truncateList(lines: readonly string[]): readonly string[] {
  if (lines.length <= LINES_MAX) return lines;
  return [...lines.slice(0, LINES_MAX), `and ${lines.length - LINES_MAX} more`];
}

const BLOCK_LIST_BYTES_MAX = 16 * 1024 * 1024;
/**
 * Maximum number of errors or warnings per document. This is more than a machine produces if all
 * its services and checks are invalid.
 */
const LINES_MAX = 10_000;
