/**
 * Turns the rows that the routing table applies into entries of the history.
 *
 * Rows are collected until their batch has been applied, because a service or check does not name its
 * app, and may arrive before its machine. Changes beyond a rate limit are only counted, in a `bulk` entry.
 */
import { CORDON_CHECK, isCordonCheck } from "#model/rows/cordon.ts";
import type { RuleLoss } from "#model/rows/lost-rules.ts";
import { LONG_ROW_PREFIX, longRowOf } from "#model/settings/long-settings.ts";
import { appOfRow, parseAppRowId } from "#model/rows/app-rows.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import { isGatewayApp, REGION_APPS } from "#routing/regions/global-rows.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { imageOf } from "#routing/table/table-rows.ts";
import type { ImageRow, RowChange } from "#routing/types.ts";
import { compareProtection, type ProtectionContext } from "../../filters/protection-changes.ts";
import { truncate } from "../views/setting-text.ts";
import {
  blockListFields,
  grantFields,
  columnFields,
  FIELDS_MAX,
  isChanged,
  labelFields,
  settingFields,
  suspensionFields,
  type RowStates,
} from "./change-fields.ts";
import { DeletionMarks } from "./deletion-marks.ts";
import { EntryLimiter } from "./entry-limiter.ts";
import { HistoryLog, topicOf, type NewEntry } from "./history-log.ts";
import type { Field } from "./value-differences.ts";

interface Pending extends RowStates {
  readonly change: RowChange;
  readonly key: readonly string[];
}

/** An entry before its fields are computed, which is the expensive part. */
interface Draft extends Pick<NewEntry, "app" | "kind" | "object" | "action"> {
  readonly fields: () => Field[];
}

/** The changed rows of a batch, by their table and the first column of their key. */
type Batch = ReadonlyMap<string, readonly Pending[]>;

interface ChangeRecorderOptions {
  /** Whether this host copies all rows from Corrosion, so that a row's owner stands in for its writer. */
  readonly isMirror: boolean;
  /** Returns the Unix time. */
  readonly nowMs: () => number;
  readonly defaults: ProtectionContext["defaults"];
  /** Called with each recorded change of an app's settings or a hostname's app. Most weaken no rule. */
  readonly onRuleChange: (change: RuleLoss & { readonly before: string }) => void;
}

/** The changes of a batch that a `bulk` entry stands for. `change` is null if there are several writers. */
interface Omitted {
  readonly app: string;
  change: RowChange | null;
  count: number;
}

export class ChangeRecorder {
  readonly log = new HistoryLog();
  readonly #deletions = new DeletionMarks(this.log);
  readonly #table: RoutingTable;
  readonly #options: ChangeRecorderOptions;
  /** Limits new rows across all writers, because a new edge receives every row as new. */
  readonly #newRows = new EntryLimiter({ burst: 3_000, perSecond: 20 });
  /** The new rows of the current batch: how many may be recorded, how many were, and the rest. */
  #new: { allowed: number; recorded: number; omitted: Omitted | null } | null = null;
  readonly #byWriter = new EntryLimiter({ burst: 500, perSecond: 5 });
  readonly #byApp = new EntryLimiter({ burst: 100, perSecond: 0.5 });
  /** Large settings take hundreds of milliseconds to compare. Beyond this limit, only absent rules are found. */
  readonly #comparedKib = new EntryLimiter({ burst: COMPARED_KIB_MAX, perSecond: 64 });
  /** The `bulk` entries that are still being added to, by writer and app. */
  readonly #bulk = new Map<string, { id: number; count: number; entry: NewEntry }>();
  #bulkSinceMs = 0;
  /** Null until `start`. */
  #pending: Pending[] | null = null;

  constructor(table: RoutingTable, options: ChangeRecorderOptions) {
    this.#table = table;
    this.#options = options;
  }

  /** Starts recording. Call it once the initial rows, which are not changes, have been loaded. */
  start(): void {
    this.#pending ??= [];
  }

  rowChanged(change: RowChange, before: ImageRow | null): void {
    if (this.#pending === null || change.table === "nodes") return;
    this.#deletions.rowChanged(change);
    const [, service = "", name = ""] = change.key.map(String);
    if (service !== CORDON_CHECK.service && isCordonCheck({ service, name })) return;
    if (before === null && isImported(change) && !this.#admitNewRow(change)) return;
    const after = imageOf(change);
    // A region's spare capacity follows its load, so only its arrival and departure are recorded.
    if (change.table === REGION_APPS && before !== null && after !== null) return;
    if (!isChanged({ before, after })) return;
    this.#pending.push({ change, key: change.key.map(String), before, after });
  }

  batchApplied(): void {
    this.#recordBatch();
    // The marks include the batch's own entries, which describe what was deleted.
    this.#deletions.batchApplied(this.#options.nowMs);
  }

  #recordBatch(): void {
    const pending = this.#pending;
    const added = this.#new;
    if (pending === null || (pending.length === 0 && added === null)) return;
    const nowMs = this.#options.nowMs();
    this.#pending = [];
    this.#new = null;
    this.#newRows.spend("", nowMs, added?.recorded ?? 0);
    const batch = Map.groupBy(pending, ({ change, key }) => `${change.table} ${key[0]}`);
    const omitted = new Map<string, Omitted>();
    for (const one of pending) {
      const app = this.#record(one, batch, nowMs);
      if (app === null) continue;
      const { change } = one;
      omitted.getOrInsert(`${change.actorId} ${app}`, { app, change, count: 0 }).count += 1;
    }
    for (const [key, counted] of omitted) this.#addToBulk(key, counted, nowMs);
    if (added?.omitted) this.#addToBulk(`${added.omitted.change?.actorId} `, added.omitted, nowMs);
  }

  /** Returns false if the row is only counted, which allocates nothing. */
  #admitNewRow(change: RowChange): boolean {
    const added = (this.#new ??= {
      allowed: this.#newRows.tokens("", this.#options.nowMs()),
      recorded: 0,
      omitted: null,
    });
    if (added.recorded < added.allowed) {
      added.recorded += 1;
      return true;
    }
    const omitted = (added.omitted ??= { app: "", change, count: 0 });
    if (omitted.change?.actorId !== change.actorId) omitted.change = null;
    omitted.count += 1;
    return false;
  }

  /** Returns null, or the app of the `bulk` entry in which the change must be counted instead. */
  #record(pending: Pending, batch: Batch, time: number): string | null {
    const { change } = pending;
    // An import must not use up the allowance for the same writer's other changes.
    const writerKey = `${change.actorId} ${change.table} ${actionOf(pending)}`;
    if (this.#byWriter.tokens(writerKey, time) === 0) return "";
    const draft = this.#draftOf(pending, batch);
    if (draft === null) return null;
    const app = truncate(draft.app, ID_LENGTH_MAX);
    const topic = topicOf({ app, kind: draft.kind });
    if (this.#byApp.tokens(topic, time) === 0) return app;
    this.#byWriter.spend(writerKey, time);
    this.#byApp.spend(topic, time);
    const all = draft.fields();
    const fields = all.slice(0, FIELDS_MAX);
    const object = truncate(draft.object, ID_LENGTH_MAX);
    const entry = { time, ...draft, app, object, fields, ...this.#originOf(change) };
    const formerApp = change.table === REGION_APPS ? undefined : pending.before?.["app_id"];
    if (typeof formerApp !== "string" || app === "" || formerApp === draft.app) {
      this.log.add(all.length > FIELDS_MAX ? { ...entry, has_more_fields: true } : entry);
      const isSettings = change.table === "apps" && appOfRow(pending.key[0] ?? "") === app;
      // A deleted app stays closed, and a new one has no rules to lose.
      if (isSettings && draft.action !== "removed") {
        const after = this.#settingsOf(app, "after", batch, pending);
        const before =
          pending.before === null ? after : this.#settingsOf(app, "before", batch, pending);
        this.#compare({ app, node: entry.writer }, before, after);
      }
      return null;
    }
    // The object has moved between apps, and neither app's history may name the other.
    const moved = { ...entry, fields: [] };
    const former = truncate(formerApp, ID_LENGTH_MAX);
    const rules =
      draft.kind === "hostname"
        ? this.#compare(
            { app: former, node: entry.writer, detail: `${object} has moved to another app` },
            this.#settingsOf(formerApp, "before", batch),
            this.#settingsOf(draft.app, "after", batch),
          )
        : [];
    const lost = rules
      .slice(0, FIELDS_MAX)
      .map((name) => ({ name: truncate(name, ID_LENGTH_MAX), old: "set", new: null }));
    this.log.add({ ...moved, app: former, action: "removed", fields: lost });
    this.log.add({ ...moved, action: "added" });
    return null;
  }

  /** Reports a change between two `settings` columns, and returns the settings that it weakens. */
  #compare(
    change: Omit<RuleLoss, "rules" | "column">,
    before: string,
    column: string,
  ): readonly string[] {
    const { defaults, nowMs, onRuleChange } = this.#options;
    const sizeKib = Math.min(Math.ceil((before.length + column.length) / 1_024), COMPARED_KIB_MAX);
    const isAffordable = this.#comparedKib.tokens("", nowMs()) >= sizeKib;
    if (isAffordable && before !== column) this.#comparedKib.spend("", nowMs(), sizeKib);
    const rules = isAffordable
      ? compareProtection(before, column, { defaults, appId: change.app }).weakened
      : missingRules(guardedRulesOf(before), column);
    onRuleChange({ ...change, rules, before, column });
    return rules;
  }

  /** Returns an app's complete `settings` column before or after a batch, or one of its changes. */
  #settingsOf(id: string, state: keyof RowStates, batch: Batch, one?: Pending): string {
    const read = (rowId: string): string => {
      const changed = one?.key[0] === rowId ? one : batch.get(`apps ${rowId}`)?.[0];
      return columnOf(changed ? changed[state] : this.#table.row({ table: "apps", key: [rowId] }));
    };
    const column = read(id);
    const longId = longRowOf(column);
    return (longId.startsWith(`${LONG_ROW_PREFIX}${id}/`) && read(longId)) || column;
  }

  /** Returns null for a row that is described as part of another row's entry. */
  #draftOf(pending: Pending, batch: Batch): Draft | null {
    const { change, key, before, after } = pending;
    const [id = "", second = ""] = key;
    const action = actionOf(pending);
    const app = String((after ?? before)?.["app_id"] ?? "");
    switch (change.table) {
      case "apps":
        return this.#appRowDraft(pending, batch);
      case "hostnames": {
        const fields = () => hostnameFields(pending);
        if (isGatewayApp(id)) return regionDraft(pending);
        return { app, kind: "hostname", object: id, action, fields };
      }
      case REGION_APPS:
        return { app, kind: "region", object: second, action, fields: () => [] };
      case "machines": {
        const fields = () => machineFields(pending, batch);
        return { app: publicApp(app), kind: "machine", object: id, action, fields };
      }
      default:
        return this.#machinePartDraft(pending, batch);
    }
  }

  #machinePartDraft(pending: Pending, batch: Batch): Draft | null {
    const { change, key } = pending;
    const [id = ""] = key;
    const machine = batch.get(`machines ${id}`)?.[0];
    if (machine !== undefined && actionOf(machine) !== "changed") return null;
    const app = publicApp(
      String(this.#table.row({ table: "machines", key: [id] })?.["app_id"] ?? ""),
    );
    const label = change.table === "checks" ? labelFields(key, pending) : null;
    if (label !== null) {
      return { app, kind: "machine", object: id, action: "changed", fields: () => label };
    }
    return {
      app,
      kind: change.table === "services" ? "service" : "check",
      object: key.filter((part) => part !== "").join("/"),
      action: actionOf(pending),
      fields: () => columnFields(pending),
    };
  }

  /** Describes a row of `apps`, which may be a hidden one. */
  #appRowDraft(pending: Pending, batch: Batch): Draft | null {
    const row = parseAppRowId(pending.key[0] ?? "");
    const changed = (app: string, object: string, compare: typeof settingFields): Draft => {
      const fields = () => compare(columnOf(pending.before), columnOf(pending.after));
      return { kind: "app", action: "changed", app, object, fields };
    };
    switch (row.kind) {
      case "app":
        return this.#appDraft(row.appId, pending, batch);
      case "longSettings":
        return batch.has(`apps ${row.appId}`) ? null : changed(row.appId, row.appId, settingFields);
      case "blockList":
        return changed("", "block list", blockListFields);
      case "suspension":
        return changed(row.guard.appId, row.guard.appId, suspensionFields);
      case "grant": {
        const [title, compare] = GRANT_ENTRIES[row.key.kind];
        return changed("", `${title} ${row.key.name}`, compare);
      }
      case "guard":
      case "approval":
      case "deletion":
      case "set":
      case "site":
      case "other":
        return null;
    }
  }

  #appDraft(id: string, pending: Pending, batch: Batch): Draft {
    const complete = (state: keyof RowStates): string =>
      this.#settingsOf(id, state, batch, pending);
    const fields = () => [
      ...columnFields(pending),
      ...settingFields(complete("before"), complete("after")),
    ];
    const action = pending.change.row === null ? "removed" : "changed";
    return { kind: "app", action, app: id, object: id, fields };
  }

  #addToBulk(key: string, { app, change, count }: Omitted, time: number): void {
    if (Math.abs(time - this.#bulkSinceMs) >= BULK_PERIOD_MS) {
      this.#bulk.clear();
      this.#bulkSinceMs = time;
    }
    const textOf = (total: number) => (total === 1 ? "1 change" : `${total} changes`);
    const open = this.#bulk.get(key);
    if (open !== undefined) {
      open.count += count;
      if (this.log.update(open.id, { ...open.entry, object: textOf(open.count) })) return;
    }
    const entry: NewEntry = {
      time,
      app,
      kind: "bulk",
      object: textOf(count),
      action: "changed",
      fields: [],
      ...(change === null
        ? { writer: "several hosts", write: `:${time}` }
        : this.#originOf(change)),
    };
    this.#bulk.set(key, { id: this.log.add(entry), count, entry });
  }

  #originOf({ actorId, version, row }: RowChange): Pick<NewEntry, "writer" | "write"> {
    const writer = this.#options.isMirror
      ? String(row?.["node_id"] || "Corrosion")
      : (this.#table.inspector.hostOf(actorId) ?? (actorId || "unknown"));
    return { writer: truncate(writer, ID_LENGTH_MAX), write: `${actorId}:${version}` };
  }
}

function actionOf({ before, after }: RowStates): NewEntry["action"] {
  if (before === null) return "added";
  return after === null ? "removed" : "changed";
}

/** Returns whether a new row can be part of an import. A cordon and new settings are changes instead. */
function isImported({ table, key, row }: RowChange): boolean {
  return row !== null && table !== "apps" && key[2] !== CORDON_CHECK.name;
}

function columnOf(row: ImageRow | null): string {
  return String(row?.["settings"] ?? "");
}

/** Gateways are stored as the machines of internal apps. */
function publicApp(app: string): string {
  return isGatewayApp(app) ? "" : app;
}

function hostnameFields({ before, after }: RowStates): Field[] {
  const [old = null, now = null] = [before, after].map((row) =>
    row?.["service"]
      ? truncate(String(row["service"]).replace(/^[^/]*\//, ""), ID_LENGTH_MAX)
      : null,
  );
  return old === now ? [] : [{ name: "service", old, new: now }];
}

/** Describes a row of `patina_regions`, which the routing table stores as two internal hostnames. */
function regionDraft({ key: [hostname = ""], before, after }: Pending): Draft | null {
  const [prefix, region = ""] = hostname.split("/");
  if (prefix !== "gateways") return null;
  const [old = null, now = null] = [before, after].map(
    (row) => row && (row["app_id"] === hostname ? "in" : "out"),
  );
  const fields = () => [{ name: "state", old, new: now }];
  return { app: "", kind: "region", object: region, action: actionOf({ before, after }), fields };
}

/** Includes the addresses and the version if the machine was added or removed. */
function machineFields(machine: Pending, batch: Batch): Field[] {
  // The entry names a customer's app already. For a gateway, the internal app shows its state.
  const isGateway = isGatewayApp(String((machine.after ?? machine.before)?.["app_id"]));
  const own = columnFields(machine).filter(({ name }) => isGateway || name !== "app");
  if (actionOf(machine) === "changed") return own;
  const partsIn = (table: string) => batch.get(`${table} ${machine.key[0]}`) ?? [];
  const labels = partsIn("checks").flatMap((check) => labelFields(check.key, check) ?? []);
  const addresses = partsIn("services")
    .flatMap((service) => columnFields(service, `${service.key[1]}.`))
    .filter(({ name }) => name.endsWith(".address"));
  return [...own, ...labels, ...addresses];
}

const GRANT_ENTRIES = {
  host: ["grant of host", grantFields],
  pool: ["grant of pool", grantFields],
  identity: ["restricted host", grantFields],
  displaced: ["lost addresses of host", settingFields],
  moved: ["former addresses of host", settingFields],
} as const;
const COMPARED_KIB_MAX = 512;
const BULK_PERIOD_MS = 60_000;
/** The length of the longest hostname. Only SQL can write longer IDs. */
const ID_LENGTH_MAX = 253;
