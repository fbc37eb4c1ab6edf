/*
 * Keeps the first 4 MiB of each statement journal in memory, for all connections in the process.
 *
 * By default SQLite keeps 64 KiB. Once a statement exceeds that, as an INSERT that splits a few
 * pages does, all later statements in the transaction write their journal to a file. SQLite's own
 * limit can only be set before it is initialized, and its fully in-memory journal takes quadratic
 * time for a large UPDATE.
 */
#include <string.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT3

constexpr int MEMORY_BYTES = 4 << 20;

typedef struct {
  sqlite3_file base;
  sqlite3_vfs *vfs;
  int flags;
  sqlite3_int64 size;
  char *memory;       /* Untouched pages use no physical memory. */
  sqlite3_file *rest; /* File for the data beyond MEMORY_BYTES, or NULL until it is needed. */
} Journal;

static int (*open_file)(sqlite3_vfs *, const char *, sqlite3_file *, int, int *);

/* Returns how many of the `length` bytes at offset `at` are in the in-memory part. */
static int in_memory(int length, sqlite3_int64 at) {
  return at >= MEMORY_BYTES ? 0 : at + length <= MEMORY_BYTES ? length : (int)(MEMORY_BYTES - at);
}

static int open_rest(Journal *journal) {
  sqlite3_file *file = sqlite3_malloc(journal->vfs->szOsFile);
  if (file == nullptr) return SQLITE_IOERR_NOMEM;
  memset(file, 0, journal->vfs->szOsFile);
  int result = open_file(journal->vfs, nullptr, file, journal->flags, nullptr);
  if (result == SQLITE_OK) {
    journal->rest = file;
    return result;
  }
  if (file->pMethods != nullptr) file->pMethods->xClose(file);
  sqlite3_free(file);
  return result;
}

static int write_journal(sqlite3_file *file, const void *bytes, int length, sqlite3_int64 at) {
  Journal *journal = (Journal *)file;
  int first = in_memory(length, at), result = SQLITE_OK;
  if (first > 0) memcpy(journal->memory + at, bytes, first);
  if (first < length && journal->rest == nullptr) result = open_rest(journal);
  if (first < length && result == SQLITE_OK) {
    result = journal->rest->pMethods->xWrite(journal->rest, (const char *)bytes + first,
                                             length - first, at + first - MEMORY_BYTES);
  }
  if (result == SQLITE_OK && at + length > journal->size) journal->size = at + length;
  return result;
}

static int read_journal(sqlite3_file *file, void *into, int length, sqlite3_int64 at) {
  Journal *journal = (Journal *)file;
  int first = in_memory(length, at);
  if (at + length > journal->size) {
    memset(into, 0, length);
    return SQLITE_IOERR_SHORT_READ;
  }
  if (first > 0) memcpy(into, journal->memory + at, first);
  if (first == length) return SQLITE_OK;
  return journal->rest->pMethods->xRead(journal->rest, (char *)into + first, length - first,
                                        at + first - MEMORY_BYTES);
}

static int truncate_journal(sqlite3_file *file, sqlite3_int64 size) {
  Journal *journal = (Journal *)file;
  if (size < journal->size) journal->size = size;
  return SQLITE_OK;
}

static int size_of_journal(sqlite3_file *file, sqlite3_int64 *size) {
  *size = ((Journal *)file)->size;
  return SQLITE_OK;
}

static int sync_journal(sqlite3_file *, int) {
  return SQLITE_OK;
}

static int close_journal(sqlite3_file *file) {
  Journal *journal = (Journal *)file;
  int result = journal->rest == nullptr ? SQLITE_OK : journal->rest->pMethods->xClose(journal->rest);
  sqlite3_free(journal->rest);
  sqlite3_free(journal->memory);
  return result;
}

/*
 * The same methods as SQLite's in-memory journal (memjournal.c). SQLite calls no others on a
 * journal.
 */
static const sqlite3_io_methods METHODS = {
    .iVersion = 1,
    .xClose = close_journal,
    .xRead = read_journal,
    .xWrite = write_journal,
    .xTruncate = truncate_journal,
    .xSync = sync_journal,
    .xFileSize = size_of_journal,
};

static int open_any(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *opened) {
  /* SQLite reads xOpen with a plain load. Without this fence, arm64 could still read a NULL open_file. */
  __atomic_thread_fence(__ATOMIC_ACQUIRE);
  char *memory = (flags & SQLITE_OPEN_SUBJOURNAL) ? sqlite3_malloc(MEMORY_BYTES) : nullptr;
  if (memory == nullptr) return open_file(vfs, name, file, flags, opened);
  *(Journal *)file = (Journal){{&METHODS}, .vfs = vfs, .flags = flags, .memory = memory};
  if (opened != nullptr) *opened = flags;
  return SQLITE_OK;
}

/*
 * Patches the default VFS in place, because the first connection is already open. Call it only
 * once.
 */
void keep_journals_in_memory(void) {
  sqlite3_vfs *vfs = sqlite3_vfs_find(nullptr);
  if (vfs == nullptr || vfs->szOsFile < (int)sizeof(Journal)) return;
  open_file = vfs->xOpen;
  __atomic_store_n(&vfs->xOpen, open_any, __ATOMIC_RELEASE);
}
