/**
 * Stands in the change stream for a value of a row that its owner did not write. It is no valid state,
 * status, protocol or address: the row takes no traffic, and `patina explain` can say why.
 */
export const FOREIGN_VALUE = "patina-foreign";
