/*
 * Keeps the first 4 MiB of each statement journal in memory, for all connections of this SQLite.
 *
 * SQLite itself keeps 64 KiB. Once one statement needs more, which an INSERT that splits a few pages does,
 * all further ones of the transaction write their pages to a file. Its limit can be set only before SQLite
 * starts, and its journal that is all in memory takes quadratic time for a large UPDATE.
 */
#include <string.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT3

#define MEMORY_BYTES (4 << 20)

typedef struct {
  sqlite3_file base;
  sqlite3_vfs *vfs;
  int flags;
  sqlite3_int64 size;
  char *memory;       /* pages that are never written cost nothing */
  sqlite3_file *rest; /* what lies behind MEMORY_BYTES; NULL = nothing ever did */
} Journal;

static int (*open_file)(sqlite3_vfs *, const char *, sqlite3_file *, int, int *);

/* How many of these bytes lie in memory. */
static int in_memory(int length, sqlite3_int64 at) {
  return at >= MEMORY_BYTES ? 0 : at + length <= MEMORY_BYTES ? length : (int)(MEMORY_BYTES - at);
}

static int open_rest(Journal *journal) {
  sqlite3_file *file = sqlite3_malloc(journal->vfs->szOsFile);
  if (file == NULL) return SQLITE_IOERR_NOMEM;
  memset(file, 0, journal->vfs->szOsFile);
  int result = open_file(journal->vfs, NULL, file, journal->flags, NULL);
  if (result == SQLITE_OK) {
    journal->rest = file;
    return result;
  }
  if (file->pMethods != NULL) file->pMethods->xClose(file);
  sqlite3_free(file);
  return result;
}

static int write_journal(sqlite3_file *file, const void *bytes, int length, sqlite3_int64 at) {
  Journal *journal = (Journal *)file;
  int first = in_memory(length, at), result = SQLITE_OK;
  if (first > 0) memcpy(journal->memory + at, bytes, first);
  if (first < length && journal->rest == NULL) result = open_rest(journal);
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

static int sync_journal(sqlite3_file *file, int flags) {
  (void)file, (void)flags;
  return SQLITE_OK;
}

static int close_journal(sqlite3_file *file) {
  Journal *journal = (Journal *)file;
  int result = journal->rest == NULL ? SQLITE_OK : journal->rest->pMethods->xClose(journal->rest);
  sqlite3_free(journal->rest);
  sqlite3_free(journal->memory);
  return result;
}

/* Those that SQLite's own journal in memory has (memjournal.c): it calls no others. */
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
  char *memory = (flags & SQLITE_OPEN_SUBJOURNAL) ? sqlite3_malloc(MEMORY_BYTES) : NULL;
  if (memory == NULL) return open_file(vfs, name, file, flags, opened);
  *(Journal *)file = (Journal){{&METHODS}, .vfs = vfs, .flags = flags, .memory = memory};
  if (opened != NULL) *opened = flags;
  return SQLITE_OK;
}

/* Once. It changes the file system that there is, because the first connection is open already. */
void keep_journals_in_memory(void) {
  sqlite3_vfs *vfs = sqlite3_vfs_find(NULL);
  if (vfs == NULL || vfs->szOsFile < (int)sizeof(Journal)) return;
  open_file = vfs->xOpen;
  __atomic_store_n(&vfs->xOpen, open_any, __ATOMIC_RELEASE);
}
