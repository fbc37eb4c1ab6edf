/**
 * Removes the operator's secrets from a CA's error text, which customers read in a hostname's status.
 * For example, the link in Let's Encrypt's "paused" error lets its holder unpause the whole account.
 */

/** Removes the query and fragment of each URL. The rest shows which page a validation requested. */
export function withoutQueries(text: string): string {
  return text.replaceAll(LINK, (link) => link.replace(/[?#].*/, ""));
}

/** Removes URLs and email addresses, either of which can identify the account or give access to it. */
export function withoutAccountDetails(text: string): string {
  return text.replaceAll(LINK, "LINK").replaceAll(EMAIL, "ADDRESS");
}

const LINK = /https?:\/\/[^\s"<>]+/gi;
const EMAIL = /[\w.+-]{1,64}@[\w.-]+/g;
