/** Error codes for issuing and loading certificates. */

/**
 * A certificate, key or name passed for issuing is unusable, and `details.found` identifies it.
 * Nothing was issued. A retry with the same input fails again. Never returned to HTTP clients.
 */
export const CERTIFICATE_INPUT = "CERTIFICATE_INPUT";

/**
 * A certificate, key or CA file cannot be read. Nothing was started. A retry fails until the file
 * exists and is readable. Never returned to HTTP clients.
 */
export const CERTIFICATE_UNREADABLE = "CERTIFICATE_UNREADABLE";
