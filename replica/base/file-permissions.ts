/**
 * Permissions of the files that Patina writes. Every Patina process sets a umask at startup that
 * makes files accessible only to their owner, and its threads and child processes inherit it. A
 * file that is meant for other users is given its mode by the code that creates it.
 */
import { errorCode, fallbackOn } from "./errors.ts";

/** Umask that removes all permissions for the group and for others. */
export const OWNER_ONLY_UMASK = 0o077;

/** The subset of `node:fs` that this module uses. */
export interface PermissionsFs {
  statSync(path: string, options: { readonly throwIfNoEntry: false }): Permissions | undefined;
  chmodSync(path: string, mode: number): void;
  chownSync(path: string, uid: number, gid: number): void;
}

/** The subset of `node:fs/promises` that this module uses. */
interface AsyncPermissionsFs {
  readonly stat: (path: string) => Promise<Permissions>;
  readonly chmod: (path: string, mode: number) => Promise<void>;
  readonly chown: (path: string, uid: number, gid: number) => Promise<void>;
}

interface Permissions {
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/**
 * Copies the owner, group and mode of `target` to `file`, which is about to replace it, because
 * other programs may rely on being able to read it. Does nothing if `target` does not exist.
 */
export function copyPermissions(files: PermissionsFs, file: string, target: string): void {
  const [now, before] = [file, target].map((path) =>
    files.statSync(path, { throwIfNoEntry: false }),
  );
  if (now === undefined || before === undefined) return;
  const { uid, gid } = before;
  // Only root can change the owner, and other users can only assign their own groups. If the group
  // cannot be preserved, drop the group permissions so that they do not apply to a different group.
  const isGroupPreserved =
    (now.uid === uid && now.gid === gid) ||
    tryChown(files, file, { uid, gid }) ||
    tryChown(files, file, { uid: now.uid, gid });
  const mode = modeAfter(before, isGroupPreserved);
  if ((now.mode & 0o777) !== mode) files.chmodSync(file, mode);
}

/** Like `copyPermissions`, but does not block the thread. */
export async function copyPermissionsAsync(
  files: AsyncPermissionsFs,
  file: string,
  target: string,
): Promise<void> {
  const before = await files.stat(target).catch(fallbackOn("ENOENT", undefined));
  if (before === undefined) return;
  const now = await files.stat(file);
  const { uid, gid } = before;
  const tryOwner = (owner: number): Promise<boolean> =>
    files.chown(file, owner, gid).then(() => true, fallbackOn("EPERM", false));
  const isGroupPreserved =
    (now.uid === uid && now.gid === gid) || (await tryOwner(uid)) || (await tryOwner(now.uid));
  const mode = modeAfter(before, isGroupPreserved);
  if ((now.mode & 0o777) !== mode) await files.chmod(file, mode);
}

function modeAfter({ mode }: Permissions, isGroupPreserved: boolean): number {
  return mode & (isGroupPreserved ? 0o777 : 0o707);
}

function tryChown(files: PermissionsFs, file: string, owner: Omit<Permissions, "mode">): boolean {
  try {
    files.chownSync(file, owner.uid, owner.gid);
    return true;
  } catch (error) {
    if (errorCode(error) === "EPERM") return false;
    throw error;
  }
}
