/**
 * Placeholder in the change stream for a column value that was not written by the row's owner. It
 * is not a valid state, status, protocol or address, so the row receives no traffic and `patina
 * explain` can report why.
 */
export const FOREIGN_VALUE = "patina-foreign";
