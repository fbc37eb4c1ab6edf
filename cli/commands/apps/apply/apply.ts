/** `patina apply`: publishes the objects in a file or directory, or shows what would change. */
import { PatinaError } from "#base/errors.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { sitesSection } from "#proxy/config/sites-section.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { usageError } from "../../../errors.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import type { DeployLimits } from "../deploy.ts";
import { type ObjectFiles, requireObjects } from "../object-files.ts";
import { assertRulesWork } from "../rule-checks.ts";
import { findFailingBackends } from "./applied-handovers.ts";
import { planApply, type PlanOptions } from "./plan.ts";
import { rehearseHandovers, type Run, runSteps } from "./plan-steps.ts";
import { findPlanWarnings } from "./plan-warnings.ts";
import { abridge, Report } from "./report.ts";

interface ApplyOptions extends DeployLimits, Partial<PlanOptions> {
  readonly json?: boolean;
  readonly exitCode?: boolean;
}

/**
 * Validates all files, and then sends every write as a dry run. It writes nothing if either step finds an error.
 * It deletes the backends that a site has replaced, after a handover, and with `prune` the set's other objects.
 */
export async function apply(path: string, api: ApiOptions, options: ApplyOptions): Promise<void> {
  using report = new Report(options);
  try {
    await applyFiles(path, api, options, report);
  } catch (error) {
    if (error instanceof PatinaError) report.finish(error);
    throw error;
  }
  report.finish();
  if (options.exitCode === true && report.hasChanges) process.exitCode = EXIT.changesPending;
}

async function applyFiles(
  path: string,
  api: ApiOptions,
  options: ApplyOptions,
  report: Report,
): Promise<void> {
  assertOptions(options);
  const files = requireObjects([path]);
  for (const text of files.warnings) report.warn(text, { isPrinted: true });
  if (options.prune === true) assertComplete(path, files);
  await assertRulesWork(path, files.objects, api);
  const readSiteDefaults = options.readSiteDefaults ?? (() => sitesSection.parse({}));
  const plan = await planApply(files.objects, api, { ...options, readSiteDefaults });
  report.declared = plan.objects.length;
  if (plan.conflicts.length > 0) throw conflictError(plan.conflicts);
  const run: Run = { api, plan, report, limits: options, isDryRun: options.dryRun === true };
  if (!run.isDryRun) {
    using checks = new Report({ isSilent: true });
    await runSteps({ ...run, report: checks, isDryRun: true });
    checks.assertAccepted();
  }
  for (const text of await findPlanWarnings(api, plan)) report.warn(text);
  await runSteps(run);
  if (run.isDryRun) return await finishDryRun(run);
  for (const text of await findFailingBackends(api, plan)) report.warn(text);
}

async function finishDryRun(run: Run): Promise<void> {
  const { plan, report } = run;
  report.assertAccepted();
  report.isChecked = plan.stored.hasDryRuns;
  if (report.isChecked) await rehearseHandovers(run);
  else if (report.hasChanges)
    report.warn("warning: this host's version cannot check writes, so it may still reject these");
  report.assertAccepted();
}

function conflictError(conflicts: readonly string[]): PatinaError {
  return new PatinaError("API_REFUSED", [...abridge(conflicts), "nothing was written"].join("\n"));
}

function assertOptions({ name, prune, exitCode, dryRun }: ApplyOptions): void {
  if (name !== undefined && !OBJECT_ID.test(name))
    throw usageError("--name: expected 1 to 128 letters, digits, . _ : -");
  if (prune === true && name === undefined)
    throw usageError(
      "--prune needs --name, which identifies the objects that these files have applied",
    );
  if (exitCode === true && dryRun !== true) throw usageError("--exit-code needs --dry-run");
}

/** An incomplete checkout or a failed generator must not look like the removal of objects. */
function assertComplete(path: string, { objects, unread }: ObjectFiles): void {
  if (objects.length === 0)
    throw usageError(`${path} declares no objects, so --prune would delete the entire set`);
  if (unread.length > 0)
    throw usageError(
      [...unread, "--prune would delete the objects of these files; correct or remove them"].join(
        "\n",
      ),
    );
}
