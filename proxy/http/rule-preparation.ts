/** Compiles routing rules on a data-plane thread, and keeps their slow work from delaying other apps. */
import { AppRegexes } from "#routing/rules/app-regexes.ts";
import { AppRules } from "#routing/rules/app-rules.ts";
import type { Task } from "#routing/rules/regex/task.ts";
import type { Entrance } from "#routing/rules/rule-index.ts";
import { regexesIn } from "#routing/rules/rule-regex.ts";
import type { RuleRequest, StatefulRequest } from "#routing/rules/rule-request.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import { TaskQueue } from "./task-queue.ts";

/** The filters' view of a request. Its slots are cleared when the request ends. */
type View = Pick<StatefulRequest, "get" | "set"> & { readonly headBytes: number };

/** The time that a request may wait for `prepareRules`. */
export const PREPARE_MS_MAX = 30_000;

/** Compiles each list of rules once, however many filters use it. */
export function compileRules(rules: readonly Rule[]): AppRules {
  return COMPILED.getOrInsertComputed(rules, () => new AppRules(rules, sharedRegexesOf(rules)));
}

/**
 * Does the slow work for `apply`, or for `applyBlocking` with the same arguments, between the thread's other work.
 * Returns null if there is none left. Otherwise the caller waits, and then calls this function again.
 */
export function prepareRules(
  view: View,
  rules: AppRules,
  request: RuleRequest,
  path = request.path,
  entrance: Entrance = "hostname",
): Promise<void> | null {
  const { compiling, problem, subjects } = rules.regexes;
  if (compiling !== null)
    return COMPILATIONS.getOrInsertComputed(rules.regexes, () =>
      new TaskQueue().add(() => compiling),
    );
  const isLarge = path.length > PATH_LENGTH_MAX || view.headBytes > HEAD_BYTES_MAX;
  if (problem === undefined && (!isLarge || subjects.size === 0)) return null;
  const queue = QUEUES.getOrInsertComputed(rules, () => new TaskQueue());
  const begin = rules.start(request, path, entrance, queue.length);
  if (begin === null) return null;
  view.set(WAITING, request);
  return queue.add(() => whileWaiting(view, request, begin()));
}

/** Abandons the task of a request that has ended, because its view is then empty or has another request. */
function* whileWaiting(view: View, request: RuleRequest, task: Task): Task {
  while (view.get(WAITING) === request && task.next().done !== true) yield;
}

/** Rules with the same expressions share their automata, so most changes of an app compile none. */
function sharedRegexesOf(rules: readonly Rule[]): AppRegexes {
  const key = JSON.stringify(regexesIn(rules).map(({ path: _path, ...use }) => use));
  let regexes = IN_USE.get(key)?.deref();
  if (regexes === undefined) {
    IN_USE.set(key, new WeakRef((regexes = new AppRegexes(rules))));
    COLLECTED.register(regexes, key);
  }
  return regexes;
}

/** Accepted rules need no pause up to these sizes. A path is scanned once for each of dozens of readings. */
const PATH_LENGTH_MAX = 128;
const HEAD_BYTES_MAX = 6_000;
const WAITING = { name: "request that waits for its rules" };
const COMPILED = new WeakMap<readonly Rule[], AppRules>();
const COMPILATIONS = new WeakMap<AppRegexes, Promise<void>>();
const QUEUES = new WeakMap<AppRules, TaskQueue>();
const IN_USE = new Map<string, WeakRef<AppRegexes>>();
const COLLECTED = new FinalizationRegistry((key: string) => {
  if (IN_USE.get(key)?.deref() === undefined) IN_USE.delete(key);
});
