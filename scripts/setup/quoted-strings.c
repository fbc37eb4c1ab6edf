/*
 * Makes SQLite read "text" as a string literal when no column has that name, as Corrosion's SQLite does.
 *
 * better-sqlite3 is compiled with SQLITE_DQS=0 and does not expose sqlite3_db_config. The setting has to
 * cover every connection, not only those that run users' SQL: VACUUM, ALTER TABLE and cr-sqlite all parse
 * the stored schema again.
 *
 * Source: https://sqlite.org/quirks.html#dblquote
 */
#include <stddef.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT3

static int configure(sqlite3 *db, char **, const sqlite3_api_routines *) {
  int result = sqlite3_db_config(db, SQLITE_DBCONFIG_DQS_DDL, 1, nullptr);
  return result == SQLITE_OK ? sqlite3_db_config(db, SQLITE_DBCONFIG_DQS_DML, 1, nullptr) : result;
}

/* Configures this connection, and every connection that the process opens later. */
int accept_quoted_strings(sqlite3 *db) {
  int result = sqlite3_auto_extension((void (*)(void))configure);
  return result == SQLITE_OK ? configure(db, nullptr, nullptr) : result;
}
