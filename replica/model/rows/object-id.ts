/** Matches the IDs that the API accepts for apps and machines. */
export const OBJECT_ID = /^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$/;
