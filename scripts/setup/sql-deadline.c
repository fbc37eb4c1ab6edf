/*
 * A SQLite extension that interrupts long-running statements. It adds two SQL functions:
 *
 * - patina_deadline(ms) interrupts this connection's statements once ms milliseconds have passed. 0
 *   clears the deadline. Returns 1 if the previous deadline had expired, otherwise 0.
 * - patina_interrupt(path) interrupts every other connection in this process that can write to that
 *   database, until the connection is closed. Returns the number of such connections.
 *
 * better-sqlite3 builds SQLite without the progress handler, so a timer thread enforces deadlines.
 * It keeps interrupting while a deadline is expired, because SQLite ignores an interrupt that
 * arrives between two statements. A mutex prevents a connection from being closed while it is
 * interrupted.
 *
 * The extension also closes the connections of a terminated worker thread. better-sqlite3 calls
 * sqlite3_close for them, which fails while cr-sqlite has prepared statements, so an open
 * transaction would hold the write lock until the process exits.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <time.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT1

void keep_journals_in_memory(void); /* statement-journal.c */
int accept_quoted_strings(sqlite3 *db); /* quoted-strings.c */

typedef struct Watch {
  sqlite3 *db;
  pthread_t owner;
  int has_owner;
  const char *written; /* Path of the database, or NULL if the connection is read-only. */
  sqlite3_int64 deadline_ms; /* 0 if no deadline is set. */
  int is_passed;
  struct Watch *next;
} Watch;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t armed = PTHREAD_COND_INITIALIZER;
static Watch *watches;
static int armed_count, has_thread;
/*
 * True if a deadline was set since the timer thread's last tick. The thread then keeps ticking, so
 * that short transactions do not each have to wake it.
 */
static int was_armed;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_key_t owner_key;

static sqlite3_int64 now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (sqlite3_int64)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void *run_timer(void *) {
  const struct timespec tick = {0, 10 * 1000000};
  for (;;) {
    pthread_mutex_lock(&lock);
    while (armed_count == 0 && !was_armed) pthread_cond_wait(&armed, &lock);
    was_armed = 0;
    for (Watch *watch = watches; watch != nullptr; watch = watch->next) {
      if (watch->deadline_ms == 0 || now_ms() < watch->deadline_ms) continue;
      watch->is_passed = 1;
      sqlite3_interrupt(watch->db);
    }
    pthread_mutex_unlock(&lock);
    nanosleep(&tick, nullptr);
  }
  return nullptr;
}

/*
 * Starts the timer thread with all signals blocked, so that they are delivered to Node's threads.
 */
static int start_thread(void) {
  sigset_t all, before;
  pthread_t thread;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  has_thread = pthread_create(&thread, nullptr, run_timer, nullptr) == 0;
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
  return has_thread && pthread_detach(thread) == 0;
}

static void set_deadline(sqlite3_context *context, int, sqlite3_value **values) {
  Watch *watch = sqlite3_user_data(context);
  sqlite3_int64 ms = sqlite3_value_int64(values[0]);
  pthread_mutex_lock(&lock);
  sqlite3_result_int(context, watch->is_passed);
  armed_count += (ms > 0) - (watch->deadline_ms > 0);
  was_armed |= ms > 0;
  watch->is_passed = 0;
  watch->deadline_ms = ms > 0 ? now_ms() + ms : 0;
  if (armed_count > 0 && !has_thread && !start_thread())
    sqlite3_result_error(context, "cannot start the deadline timer thread", -1);
  pthread_cond_signal(&armed);
  pthread_mutex_unlock(&lock);
}

static void interrupt_writers(sqlite3_context *context, int, sqlite3_value **values) {
  const char *path = (const char *)sqlite3_value_text(values[0]);
  int found = 0;
  pthread_mutex_lock(&lock);
  for (Watch *watch = watches; watch != nullptr && path != nullptr; watch = watch->next) {
    if (watch->written == nullptr || strcmp(watch->written, path) != 0) continue;
    armed_count += watch->deadline_ms == 0;
    watch->deadline_ms = 1;
    found += 1;
  }
  if (armed_count > 0 && !has_thread && !start_thread())
    sqlite3_result_error(context, "cannot start the deadline timer thread", -1);
  else
    sqlite3_result_int(context, found);
  pthread_cond_signal(&armed);
  pthread_mutex_unlock(&lock);
}

static void forget(void *data) {
  Watch **at = &watches;
  pthread_mutex_lock(&lock);
  while (*at != data) at = &(*at)->next;
  armed_count -= (*at)->deadline_ms > 0;
  *at = (*at)->next;
  pthread_mutex_unlock(&lock);
  sqlite3_free(data);
}

/* Claims one connection that the calling thread left open. Returns NULL if there is none. */
static sqlite3 *take_abandoned(void) {
  Watch *watch;
  pthread_mutex_lock(&lock);
  watch = watches;
  while (watch != nullptr && !(watch->has_owner && pthread_equal(watch->owner, pthread_self())))
    watch = watch->next;
  if (watch != nullptr) {
    armed_count -= watch->deadline_ms > 0;
    watch->deadline_ms = 0;
    watch->has_owner = 0;
  }
  pthread_mutex_unlock(&lock);
  return watch == nullptr ? nullptr : watch->db;
}

/*
 * Rolls back and closes a thread's remaining connections. Runs at thread exit, after all
 * JavaScript.
 *
 * The remaining statements belong to cr-sqlite, which frees them with its per-connection state when
 * crsql_db_version is unregistered. They must not be finalized any other way: crsql_finalize()
 * misses one statement per table, which would then be freed twice.
 */
static void close_abandoned(void *) {
  sqlite3 *db;
  while ((db = take_abandoned()) != nullptr) {
    sqlite3_exec(db, "ROLLBACK", nullptr, nullptr, nullptr);
    sqlite3_commit_hook(db, nullptr, nullptr);
    sqlite3_rollback_hook(db, nullptr, nullptr);
    sqlite3_create_function_v2(db, "crsql_db_version", 0, SQLITE_UTF8, nullptr, nullptr, nullptr, nullptr, nullptr);
    /* Skip the WAL checkpoint, because the parent thread is waiting for this one to exit. */
    sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, nullptr);
    sqlite3_close(db);
  }
}

/*
 * One-time initialization. Pins SQLite in memory, because Node unloads it when the last thread that
 * uses it exits.
 */
static void init_once(void) {
  Dl_info sqlite;
  if (dladdr((const void *)(size_t)sqlite3_api->close, &sqlite) != 0)
    dlopen(sqlite.dli_fname, RTLD_NOW | RTLD_NOLOAD | RTLD_NODELETE);
  pthread_key_create(&owner_key, close_abandoned);
  keep_journals_in_memory();
}

[[gnu::visibility("default")]] int sqlite3_extension_init(
    sqlite3 *db, char **, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  Watch *watch = sqlite3_malloc(sizeof *watch);
  if (watch == nullptr) return SQLITE_NOMEM;
  *watch = (Watch){.db = db, .owner = pthread_self(), .has_owner = 1};
  if (!sqlite3_db_readonly(db, "main")) watch->written = sqlite3_db_filename(db, "main");
  pthread_once(&once, init_once);
  pthread_setspecific(owner_key, db);
  pthread_mutex_lock(&lock);
  watch->next = watches;
  watches = watch;
  pthread_mutex_unlock(&lock);
  int result = sqlite3_create_function_v2(db, "patina_deadline", 1, SQLITE_UTF8 | SQLITE_DIRECTONLY,
                                          watch, set_deadline, nullptr, nullptr, forget);
  if (result == SQLITE_OK)
    result = sqlite3_create_function_v2(db, "patina_interrupt", 1, SQLITE_UTF8 | SQLITE_DIRECTONLY,
                                        nullptr, interrupt_writers, nullptr, nullptr, nullptr);
  if (result == SQLITE_OK) result = accept_quoted_strings(db);
  /* Never unload the extension, because the timer thread keeps running its code. */
  return result == SQLITE_OK ? SQLITE_OK_LOAD_PERMANENTLY : result;
}
