/** `patina checkpoints`: lists stored checkpoints and verifies their integrity. */
import { errorText, PatinaError } from "#base/errors.ts";
import { asFolder } from "#replica/checkpoints/checkpoint-target.ts";
import {
  chooseCheckpoint,
  manifestOf,
  openTarget,
  locationText,
  verifyCheckpoint,
} from "#replica/checkpoints/checkpoints.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { sizeText, withProgress } from "../../terminal/progress.ts";
import { checkpointsTarget, clusterIdTarget, type GlobalOptions } from "../client/targets.ts";
import { formatListing } from "../../terminal/listing.ts";

/**
 * Lists checkpoints, newest first. A checkpoint with an unreadable manifest is listed with the
 * error.
 */
export async function list(
  text: string | undefined,
  options: GlobalOptions & { readonly json?: boolean },
): Promise<void> {
  const { place, config } = checkpointsTarget(text, options);
  const { target } = await openTarget(asFolder(place), config);
  try {
    const found = [];
    for (const kept of await target.list()) {
      const manifest = await manifestOf(target, kept.name).catch((error: unknown) =>
        problemOf(error),
      );
      found.push({ ...kept, ...manifest });
    }
    if (options.json === true) return printJson(found);
    if (found.length === 0) remark(`no checkpoints found in ${target.text}`);
    const rows = found.map((one) =>
      "problem" in one
        ? [one.name, sizeText(one.bytes), one.problem]
        : [
            one.name,
            sizeText(one.bytes),
            `database ${sizeText(one.database.bytes)}`,
            `cluster ${one.clusterId}`,
            `actor ${one.actor ?? "unknown"}`,
          ],
    );
    print(formatListing(rows));
  } finally {
    target.close();
  }
}

/** Verifies one checkpoint, or all of them with `--all`. Throws if any is damaged. */
export async function verify(
  text: string | undefined,
  options: GlobalOptions & { readonly all?: boolean },
): Promise<void> {
  const { place: asked, config } = checkpointsTarget(text, options);
  const place = await openTarget(asked, config);
  const { target } = place;
  try {
    const names =
      options.all === true && place.name === null
        ? (await target.list()).map(({ name }) => name)
        : [await chooseCheckpoint(place, clusterIdTarget(options))];
    let damaged = 0;
    for (const name of names) {
      try {
        const { database } = await withProgress((progress) =>
          verifyCheckpoint(target, name, progress),
        );
        print(`${locationText(target, name)}: OK, database size ${sizeText(database.bytes)}`);
      } catch (error) {
        if (names.length === 1) throw error;
        damaged += 1;
        print(problemOf(error).problem);
      }
    }
    if (damaged === 0) return;
    const text = `${damaged} of ${names.length} checkpoints failed verification and cannot be restored`;
    throw new PatinaError("CHECKPOINT_DAMAGED", text);
  } finally {
    target.close();
  }
}

function problemOf(error: unknown): { readonly problem: string } {
  if (error instanceof PatinaError) return { problem: errorText(error) };
  throw error;
}
