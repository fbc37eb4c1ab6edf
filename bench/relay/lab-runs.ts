/** Starts a lab's script in the sandbox, and yields one sample for each of its runs. */
import { describeMissingRequirements } from "#tests/network/lab/sandbox.ts";
import type { BenchContext, Sample } from "../support/measure.ts";
import { startSandboxed } from "../support/sandboxed-script.ts";

interface LabScript {
  readonly script: string;
  /** The values that `--parts` accepts. */
  readonly parts: readonly string[];
  readonly figures: Readonly<Record<string, { readonly name: string }>>;
}

export async function* runLab(
  { stack, flags }: BenchContext,
  { script, parts, figures }: LabScript,
): AsyncGenerator<Sample, never> {
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const selected = flags.get("parts")?.split(",") ?? parts;
  if (selected.some((part) => !parts.includes(part)))
    throw new Error(`--parts accepts ${parts.join(", ")}`);
  const lab = stack.use(await startSandboxed("the lab", [script, ...selected]));
  for (;;) {
    const results = Object.entries((await lab.request(null)) as Sample);
    yield Object.fromEntries(results.map(([key, value]) => [figures[key]!.name, value]));
  }
}
