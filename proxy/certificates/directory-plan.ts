/**
 * Decides which certificate in a directory tree is the best one for each hostname.
 *
 * Every ACME client and vendor names its files differently, and many leave old and failed renewals
 * behind. Names are therefore not used: a key belongs to the certificate with the same public key, and
 * the chain is built from the certificate's own file or, failing that, from its directory.
 */
import { CLOCK_SKEW_MS } from "./certificate-checks.ts";
import { type CertificateSummary, type FileSummary, stemOf } from "./directory-files.ts";

export interface Candidate {
  readonly leaf: CertificateSummary;
  readonly file: FileSummary;
  readonly keyFile: FileSummary;
  /** The certificates that may be part of the chain. */
  readonly issuers: readonly Located[];
}

interface Located {
  readonly certificate: CertificateSummary;
  readonly file: FileSummary;
}

export interface DirectoryPlan {
  /** The currently valid certificates of each hostname, with the best one first. */
  readonly candidates: ReadonlyMap<string, readonly Candidate[]>;
  /** Problems that may be the reason why a certificate is missing or has not been renewed. */
  readonly problems: readonly { readonly group: string; readonly text: string }[];
  /** The time at which a certificate becomes valid, which changes the plan. */
  readonly outdatedAtMs: number;
}

export function planDirectory(files: readonly FileSummary[], nowMs: number): DirectoryPlan {
  const keyFiles = new Map(files.flatMap((file) => file.keyIds.map((id) => [id, file] as const)));
  const located = files.flatMap((file) =>
    file.certificates.map((certificate) => ({ certificate, file })),
  );
  const issuers = new Issuers(located);
  const candidates = new Map<string, Candidate[]>();
  const unusable: (Located & { readonly why: string })[] = [];
  const nameless: { group: string; text: string }[] = [];
  let outdatedAtMs = Infinity;
  for (const { certificate: leaf, file } of located) {
    const keyFile = keyFiles.get(leaf.keyId);
    if (leaf.hostnames.length === 0) {
      const text = `the certificate in ${file.path} is valid for no hostname`;
      if (leaf.hasAltNames && keyFile !== undefined) nameless.push({ group: file.group, text });
      continue;
    }
    const why = timeProblemOf(leaf, nowMs);
    if (leaf.notBeforeMs - CLOCK_SKEW_MS > nowMs)
      outdatedAtMs = Math.min(outdatedAtMs, leaf.notBeforeMs - CLOCK_SKEW_MS);
    if (why === null && keyFile !== undefined) {
      const candidate = { leaf, file, keyFile, issuers: issuers.of(leaf, file) };
      for (const name of leaf.hostnames) candidates.getOrInsert(name, []).push(candidate);
    } else if (!issuers.hasIssued(leaf, file)) {
      unusable.push({ certificate: leaf, file, why: why ?? "has no matching private key" });
    }
  }
  for (const list of candidates.values()) list.sort(compareCandidates);
  return {
    candidates,
    problems: [...nameless, ...problemsOf(files, unusable, candidates)],
    outdatedAtMs,
  };
}

/** Returns whether an issuer is Let's Encrypt's staging CA, which no client trusts. */
export function isStaging(issuer: string): boolean {
  return /\(STAGING\)|Fake LE /.test(issuer);
}

function timeProblemOf(
  { notBeforeMs, notAfterMs }: CertificateSummary,
  nowMs: number,
): string | null {
  if (notAfterMs <= nowMs) return `expired on ${new Date(notAfterMs).toISOString()}`;
  const isEarly = notBeforeMs - CLOCK_SKEW_MS > nowMs;
  return isEarly ? `is not valid until ${new Date(notBeforeMs).toISOString()}` : null;
}

function compareCandidates(one: Candidate, other: Candidate): number {
  return (
    Number(isStaging(one.leaf.issuer)) - Number(isStaging(other.leaf.issuer)) ||
    other.leaf.notAfterMs - one.leaf.notAfterMs ||
    // A vendor reissues a certificate with the same expiry.
    other.leaf.notBeforeMs - one.leaf.notBeforeMs ||
    // `fullchain.pem` has the chain that the CA has chosen, and `cert.pem` has none.
    other.file.certificates.length - one.file.certificates.length ||
    other.issuers.length - one.issuers.length
  );
}

/** Omits leftovers: certificates that a better one supersedes, and other files next to a usable one. */
function problemsOf(
  files: readonly FileSummary[],
  unusable: readonly (Located & { readonly why: string })[],
  candidates: DirectoryPlan["candidates"],
): DirectoryPlan["problems"] {
  const problems: { group: string; text: string }[] = [];
  const latestMs = new Map(
    Array.from(candidates, ([name, [best]]) => [name, best?.leaf.notAfterMs ?? 0]),
  );
  const newestFirst = unusable.toSorted(
    (one, other) => other.certificate.notAfterMs - one.certificate.notAfterMs,
  );
  for (const {
    certificate: { hostnames, notAfterMs },
    file,
    why,
  } of newestFirst) {
    const affected = hostnames.filter((name) => (latestMs.get(name) ?? 0) < notAfterMs);
    for (const name of affected) latestMs.set(name, notAfterMs);
    if (affected.length > 0)
      problems.push({ group: file.group, text: `the certificate in ${file.path} ${why}` });
  }
  const used = [...candidates.values()].flat();
  const stems = new Set(used.map(({ file }) => stemOf(file.path)));
  const byGroup = Map.groupBy(used, ({ file }) => file.group);
  // A group with the certificates of several sites, such as lego's, does not explain a file.
  const singleSites = new Set(
    byGroup.keys().filter((group) => {
      const names = byGroup.get(group)?.map(({ leaf }) => leaf.hostnames.join());
      return new Set(names).size === 1;
    }),
  );
  const keyStems = new Set(
    files.flatMap(({ path, keyIds }) => (keyIds.length > 0 ? stemOf(path) : [])),
  );
  for (const { path, group, size, problem, isTemporary, isDamaged } of files) {
    // An empty file is a problem only if it should be the certificate of a key.
    if (problem === null || (size === 0 && !keyStems.has(stemOf(path)))) continue;
    const isLeftover = stems.has(stemOf(path)) || singleSites.has(group);
    if (!isLeftover || isTemporary || isDamaged) problems.push({ group, text: problem });
  }
  return problems;
}

/** Finds the issuers of a certificate by name. Their signatures are checked when the chain is built. */
class Issuers {
  readonly #byName = new Map<string, Map<string, Located>>();
  readonly #issuerNames = new Set<string>();

  constructor(located: readonly Located[]) {
    for (const one of located) {
      const { subject, issuer, keyId } = one.certificate;
      if (subject === issuer) continue;
      this.#issuerNames.add(`${one.file.directory}\n${issuer}`);
      // Years of renewals leave several editions of one intermediate, of which the latest is used.
      const editions = this.#byName.getOrInsert(`${one.file.directory}\n${subject}`, new Map());
      const known = editions.get(keyId)?.certificate.notAfterMs ?? 0;
      if (one.certificate.notAfterMs > known) editions.set(keyId, one);
    }
  }

  /** Returns whether a certificate is the issuer of another one in its directory. */
  hasIssued({ subject }: CertificateSummary, { directory }: FileSummary): boolean {
    return this.#issuerNames.has(`${directory}\n${subject}`);
  }

  of(leaf: CertificateSummary, file: FileSummary): Located[] {
    if (file.certificates.some(({ id, subject }) => id !== leaf.id && subject === leaf.issuer)) {
      return file.certificates.map((certificate) => ({ certificate, file }));
    }
    const found: Located[] = [];
    const names = new Set([leaf.issuer]);
    for (const name of names) {
      for (const one of this.#byName.get(`${file.directory}\n${name}`)?.values() ?? []) {
        if (found.push(one) === ISSUERS_MAX) return found;
        names.add(one.certificate.issuer);
      }
    }
    return found;
  }
}

const ISSUERS_MAX = 16;
