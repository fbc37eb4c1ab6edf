/**
 * Adds the certificates below `certificates.directory` to the store, for each of their names, and removes
 * them when their files are deleted.
 */
import { KeyObject, X509Certificate } from "node:crypto";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { parseLeaf } from "./certificate-checks.ts";
import { type AssembledCertificate, assembleLeaf } from "./certificate-input.ts";
import type { CertificateStore } from "./certificate-store.ts";
import { type FileSummary, listFiles, readParts, summarize } from "./directory-files.ts";
import { type Candidate, type DirectoryPlan, isStaging, planDirectory } from "./directory-plan.ts";
import { ClockSteps } from "./clock-steps.ts";
import { validityOf } from "./expiry-check.ts";

type Report = (group: string, problem: string) => void;

export class WatchedDirectory {
  readonly #clockSteps = new ClockSteps();
  readonly #path: string;
  readonly #node: string;
  readonly #store: CertificateStore;
  readonly #log: Logger;
  #files = new Map<string, FileSummary>();
  #plan: DirectoryPlan | null = null;
  /** For each hostname that needs no further attempt, the `versionOf` its candidates. */
  readonly #finished = new Map<string, string>();
  /** The hostnames that need an attempt. */
  #pending = new Set<string>();
  /** The problems that the previous scan logged or repeated. */
  #problems = new Set<string>();

  /** The hostnames whose stored certificate may be from this directory. Null until they have been read. */
  #imported: Set<string> | null = null;
  /** The hostnames that the directory's files name, whether or not those are usable. */
  #named: ReadonlySet<string> = new Set();
  /** The imported hostnames that no file named in the previous scan. */
  #missing: ReadonlySet<string> = new Set();
  /** The reason why the previous scan kept certificates without files, or null. */
  #keptReason: string | null = null;
  /** Whether the current scan has listed every file. */
  #isComplete = false;
  /** The expiry time of each valid certificate whose file was deleted, by fingerprint. */
  readonly #deleted = new Map<string, number>();

  /** `node` is the name of this host. */
  constructor(
    { path, node }: { readonly path: string; readonly node: string },
    store: CertificateStore,
    log: Logger,
  ) {
    this.#node = node;
    this.#path = path;
    this.#store = store;
    this.#log = log;
  }

  /** Adds, replaces and removes certificates. Logs each problem once, and never rejects. */
  async scan(): Promise<void> {
    const problems = new Set<string>();
    const report: Report = (file, problem) => {
      const text = `${file} was not added: ${problem}`;
      const isNew = !this.#problems.has(text) && !problems.has(text);
      if (isNew) this.#log.warn?.("certificate-not-added", text, { file });
      problems.add(text);
    };
    const plan = await this.#refresh(report);
    this.#isComplete = problems.size === 0;
    for (const { group, text } of plan.problems) report(group, text);
    for (const hostname of this.#pending) {
      const candidates = plan.candidates.get(hostname) ?? [];
      const version = versionOf(candidates);
      const isFinished =
        this.#finished.get(hostname) === version ||
        (await this.#addBest(hostname, candidates, report));
      if (!isFinished) continue;
      this.#finished.set(hostname, version);
      this.#pending.delete(hostname);
    }
    this.#problems = problems;
    const reason = await this.#removeDeleted().catch(errorText);
    if (reason !== null && reason !== this.#keptReason) {
      const names = [...this.#missing].slice(0, NAMES_LOGGED_MAX).join(", ") || "its hostnames";
      const text =
        `certificates whose files are missing from ${this.#path} stay in service for ${names}, because ${reason};` +
        ' correct that, or run "patina certs rm"';
      this.#log.warn?.("certificate-kept", text, { count: this.#missing.size });
    }
    this.#keptReason = reason;
  }

  /**
   * Removes the certificates that have had no file in two scans, because a renewal can briefly move one away.
   * Returns the reason for keeping some, or null. An empty directory may be a volume that is not mounted.
   */
  async #removeDeleted(): Promise<string | null> {
    this.#imported ??= new Set(await this.#store.listImported(this.#node));
    const imported = this.#imported;
    const before = this.#missing;
    this.#missing = imported.difference(this.#named);
    for (const hostname of this.#missing) {
      if (!before.has(hostname)) continue;
      // An upload or another host may have replaced the certificate.
      if (this.#store.isImportedBy(this.#node, await this.#store.get(hostname))) {
        if (!this.#isComplete) return "the directory cannot be read completely";
        if (this.#named.size === 0) return "the directory has no certificates";
        const unreadable = this.#files.values().find(({ problem }) => problem !== null);
        if (unreadable !== undefined) return `${unreadable.path} cannot be read`;
        await this.#store.removeCertificate(hostname, "uploaded");
        const text = `removed the certificate for ${hostname}, because its files were deleted`;
        this.#log.info?.("certificate-removed", text, { hostname });
      }
      imported.delete(hostname);
    }
    return null;
  }

  /** Records the certificates of the files that are missing from `files`. */
  #noteDeleted(files: ReadonlyMap<string, FileSummary>): void {
    for (const { path, certificates } of this.#files.values()) {
      if (files.has(path)) continue;
      for (const { id, notAfterMs } of certificates) this.#deleted.set(id, notAfterMs);
    }
    for (const [id, notAfterMs] of this.#deleted)
      if (notAfterMs < Date.now()) this.#deleted.delete(id);
  }

  /** Returns whether all files of a stored certificate were deleted. Throws if one may be unreadable. */
  #isDeleted({ fingerprint256 }: X509Certificate): boolean {
    if (!this.#deleted.has(fingerprint256)) return false;
    const files = [...this.#files.values()];
    if (files.some((file) => file.certificates.some(({ id }) => id === fingerprint256)))
      return false;
    if (this.#isComplete && files.every(({ problem }) => problem === null)) return true;
    throw new Error("a newer certificate stays in service, because its file may be unreadable");
  }

  /** Reads the files that have changed, and returns the current plan. */
  async #refresh(report: Report): Promise<DirectoryPlan> {
    const files = new Map<string, FileSummary>();
    let hasChanged = false;
    for (const listed of await listFiles(this.#path, report)) {
      const known = this.#files.get(listed.path);
      const isSame = known?.fingerprint === listed.fingerprint && !known.isTemporary;
      files.set(listed.path, isSame ? known : await summarize(listed));
      hasChanged ||= !isSame;
    }
    hasChanged = this.#clockSteps.hasStepped() || hasChanged || files.size !== this.#files.size;
    this.#noteDeleted(files);
    this.#files = files;
    if (this.#plan !== null && !hasChanged && Date.now() < this.#plan.outdatedAtMs)
      return this.#plan;
    const plan = planDirectory([...files.values()], Date.now());
    this.#pending = new Set(plan.candidates.keys());
    this.#named = new Set(
      files.values().flatMap((file) => file.certificates.flatMap((one) => one.hostnames)),
    );
    for (const hostname of this.#finished.keys()) {
      if (!this.#pending.has(hostname)) this.#finished.delete(hostname);
    }
    return (this.#plan = plan);
  }

  /** Adds the first candidate that the store accepts. Returns false if a later scan must try again. */
  async #addBest(
    hostname: string,
    candidates: readonly Candidate[],
    report: Report,
  ): Promise<boolean> {
    for (const candidate of candidates) {
      try {
        await this.#add(hostname, candidate);
        return true;
      } catch (error) {
        report(candidate.file.group, errorText(error));
        // Other errors, such as a busy store or missing permissions, can pass while the files stay.
        if (!(error instanceof PatinaError && error.code === "CERTIFICATE_INVALID")) return false;
      }
    }
    return true;
  }

  async #add(hostname: string, candidate: Candidate): Promise<void> {
    const { leaf: summary, file } = candidate;
    const { uploaded } = await this.#store.get(hostname);
    const stored = uploaded && uploaded.notAfterMs > Date.now() ? parseLeaf(uploaded.leaf) : null;
    if (uploaded !== null && stored !== null) {
      // An old copy must not replace a renewed certificate, unless the renewal's files were deleted.
      const newerByMs =
        uploaded.notAfterMs - summary.notAfterMs || uploaded.notBeforeMs - summary.notBeforeMs;
      const trustGain = Number(isStaging(stored.issuer)) - Number(isStaging(summary.issuer));
      if (trustGain < 0) return;
      const isOwn = this.#store.isImportedBy(this.#node, { hostname, uploaded });
      if (trustGain === 0 && newerByMs > 0 && !(isOwn && this.#isDeleted(stored))) return;
    }
    const { leaf, certificate } = await load(candidate);
    // A renewal can write the certificate long before its chain, or fail between the two.
    const lacksChain =
      certificate.chain === leaf.toString() &&
      (leaf.issuer === stored?.issuer || leaf.infoAccess?.includes("CA Issuers") === true);
    if (lacksChain && uploaded?.chain && validityOf(uploaded, Date.now()) === "valid") {
      throw new Error(`the intermediate certificates of ${file.path} are missing`);
    }
    this.#imported?.add(hostname);
    const details = { importedBy: this.#node };
    if (!(await this.#store.putCertificate(hostname, "uploaded", certificate, details)))
      return this.#store.adopt(this.#node, { hostname, uploaded }, certificate);
    const text = [`added the certificate for ${hostname}`, ...certificate.warnings].join("; ");
    this.#log.info?.("certificate-added", text, { hostname });
  }
}

/** Returns a string that changes when the best candidate's files or chain do. */
function versionOf([best]: readonly Candidate[]): string {
  const issuers = best?.issuers.map(({ certificate }) => certificate.id);
  return [best?.leaf.id, best?.file.fingerprint, best?.keyFile.fingerprint, issuers].join();
}

async function load({ leaf: { id }, file, keyFile, issuers }: Candidate): Promise<{
  leaf: X509Certificate;
  certificate: AssembledCertificate;
}> {
  const files = new Set([file, keyFile, ...issuers.map((issuer) => issuer.file)]);
  const parts = (await Promise.all([...files].map(readParts))).flat();
  const certificates = parts.filter((part) => part instanceof X509Certificate);
  const leaf = certificates.find(({ fingerprint256 }) => fingerprint256 === id);
  const key = parts
    .filter((part) => part instanceof KeyObject)
    .find((one) => leaf?.checkPrivateKey(one));
  if (leaf === undefined || key === undefined)
    throw new Error(`${file.path} changed while it was read`);
  const ids = new Set(issuers.map(({ certificate }) => certificate.id));
  const others = certificates.filter(({ fingerprint256 }) => ids.has(fingerprint256));
  return { leaf, certificate: assembleLeaf(leaf, key, others) };
}

const NAMES_LOGGED_MAX = 10;
