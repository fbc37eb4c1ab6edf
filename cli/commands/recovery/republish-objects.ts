/**
 * Publishes the objects that a rebuild has saved. An object that the new cluster already has is newer, so it
 * is never overwritten, and the command can be repeated on any host.
 */
import { setTimeout as wait } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { CERTIFICATES_TABLE } from "#proxy/certificates/records.ts";
import { print, remark } from "../../terminal/output.ts";
import { callApi, requireSuccess, type ApiCall, type ApiOptions } from "../client/api-client.ts";
import type { SavedObjects } from "./saved-objects.ts";

type Check = SavedObjects["checks"][number]["check"];

/** Throws `API_REFUSED` if an object is rejected. */
export async function republishObjects(saved: SavedObjects, api: ApiOptions): Promise<void> {
  for (const app of saved.suspended ?? []) {
    // An edge keeps its earlier routing table during a rebuild, so it cannot confirm the stored suspension.
    const path = `/v1/apps/${encodeURIComponent(app)}/suspend?timeout=1ms`;
    await send(api, { method: "POST", path }, EDGES_UNCONFIRMED_STATUS);
    print(`suspended ${visibleText(app)}`);
  }
  print(`published ${await publishGrants(saved, api)} of ${saved.grants.length} grants`);
  if (saved.approvals.length > 0)
    print(
      `published ${await publishApprovals(saved, api)} of ${saved.approvals.length} records of approvals`,
    );
  const records = await publishCertificates(saved, api);
  print(`published ${records} of ${saved.certificates.length} certificate records`);
  let checks = 0;
  let failures = 0;
  for (const [id, entries] of Map.groupBy(saved.checks, ({ machine }) => machine)) {
    try {
      checks += await publishChecks(
        id,
        entries.map(({ check }) => check),
        api,
      );
    } catch (error) {
      if (!(error instanceof PatinaError) || error.code !== "API_REFUSED") throw error;
      failures += 1;
      remark(`machine ${visibleText(id)}: ${error.message}`);
    }
  }
  print(`published ${checks} of ${saved.checks.length} check definitions`);
  if (failures === 0) return;
  throw new PatinaError(
    "API_REFUSED",
    "some checks were not published; publish their machines on this host or remove them from the file," +
      " and repeat this command",
  );
}

async function publishGrants({ grants }: SavedObjects, api: ApiOptions): Promise<number> {
  if (grants.length === 0) return 0;
  const pathOf = ({ kind, name }: (typeof grants)[number]): string =>
    `/v1/grants/${kind}s/${encodeURIComponent(name)}`;
  const current = (await send(api, { method: "GET", path: "/v1/grants" })) as Pick<
    SavedObjects,
    "grants"
  >;
  const existing = new Set(current.grants.map(pathOf));
  const missing = grants.filter((grant) => !existing.has(pathOf(grant)));
  for (const grant of missing) {
    const { apps, networks } = grant;
    await send(api, { method: "PUT", path: pathOf(grant), body: { apps, networks } });
  }
  return missing.length;
}

async function publishApprovals({ approvals }: SavedObjects, api: ApiOptions): Promise<number> {
  const pathOf = ({ host, app }: (typeof approvals)[number]): string =>
    `/v1/grants/hosts/${encodeURIComponent(host)}/approvals/${encodeURIComponent(app)}`;
  const current = await send(api, { method: "GET", path: "/v1/grants/approvals" });
  const existing = new Set((current as Pick<SavedObjects, "approvals">).approvals.map(pathOf));
  const missing = approvals.filter((one) => !existing.has(pathOf(one)));
  for (const body of missing) await send(api, { method: "PUT", path: pathOf(body), body });
  return missing.length;
}

async function publishCertificates(
  { certificates }: SavedObjects,
  api: ApiOptions,
): Promise<number> {
  let count = 0;
  for (let start = 0; start < certificates.length; start += RECORDS_PER_WRITE) {
    const body = certificates
      .slice(start, start + RECORDS_PER_WRITE)
      .map(({ name, kind, record }) => [INSERT_RECORD, [name, kind, record]]);
    const { results } = (await send(api, { method: "POST", path: "/v1/transactions", body })) as {
      results: { rows_affected: number }[];
    };
    count += results.filter(({ rows_affected }) => rows_affected > 0).length;
  }
  return count;
}

/** Adds the checks that a machine lacks, and returns their number. */
async function publishChecks(
  id: string,
  saved: readonly Check[],
  api: ApiOptions,
): Promise<number> {
  const path = `/v1/machines/${encodeURIComponent(id)}`;
  const machine = (await send(api, { method: "GET", path })) as { checks: Check[] };
  const missing = saved.filter(
    ({ service, name }) =>
      !machine.checks.some((check) => check.service === service && check.name === name),
  );
  if (missing.length === 0) return 0;
  await send(api, {
    method: "PUT",
    path,
    body: { ...machine, checks: [...machine.checks, ...missing] },
  });
  return missing.length;
}

/** Returns a call's parsed response. It retries while a rebuilt host catches up or limits its write rate. */
async function send(api: ApiOptions, call: ApiCall, acceptedStatus?: number): Promise<unknown> {
  const deadlineMs = performance.now() + RETRY_TIMEOUT_MS;
  for (let isFirst = true; ; isFirst = false) {
    const response = await callApi(api, call);
    if (response.status === acceptedStatus) return JSON.parse(await response.text());
    const isTemporary = response.status === 429 || response.status === 503;
    if (!isTemporary || performance.now() > deadlineMs)
      return JSON.parse(await requireSuccess(response));
    await requireSuccess(response).catch((error: unknown) => {
      if (isFirst && response.status === 503)
        remark(`${errorText(error)}; retrying for up to ${RETRY_TIMEOUT_MS / 1000} s`);
    });
    await wait(RETRY_DELAY_MS);
  }
}

const INSERT_RECORD = `INSERT INTO ${CERTIFICATES_TABLE} (name, kind, record) VALUES (?, ?, ?)
  ON CONFLICT DO NOTHING`;
/** Number of records in a transaction, which then has about 200 KiB. */
const RECORDS_PER_WRITE = 50;
const EDGES_UNCONFIRMED_STATUS = 504;
const RETRY_DELAY_MS = 500;
const RETRY_TIMEOUT_MS = 60_000;
