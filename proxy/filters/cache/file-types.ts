/** Checks that a response is the kind of file that its URL names. */

/** Returns whether a `Content-Type` belongs to a lowercase file extension. A missing type belongs to none. */
export function isTypeOfExtension(contentType: string, extension: string): boolean {
  const subtype = SUBTYPE.exec(contentType.toLowerCase())?.[1];
  if (subtype === undefined) return false;
  return subtype === extension || EXTENSIONS.get(subtype)?.includes(extension) === true;
}

/**
 * Returns whether a response looks like an app's reply to any unknown path, instead of the file that the URL
 * names. Unlike `isTypeOfExtension`, it accepts unknown types.
 */
export function isFallback(contentType: string, extension: string): boolean {
  if (isTypeOfExtension(contentType, extension)) return false;
  if (/html/i.test(contentType)) return !PAGE_EXTENSION.test(extension);
  return (contentType === "" || MESSAGE_TYPE.test(contentType)) && ASSET_EXTENSION.test(extension);
}

/** Returns whether a path has a conventional name for a directory of files, which contains no pages. */
export function isAssetDirectory(path: string): boolean {
  return /\/(?:assets|static|dist|build|js|css|img|images|fonts)\/?$/i.test(path);
}

/** A page has no extension, ends in a version number, or is named after the program that renders it. */
const PAGE_EXTENSION = /^(?:\d*|[sx]?html?|php|aspx?|jsp|cfm|cgi)$/;
/** The types in which APIs report an unknown path. */
const MESSAGE_TYPE = /^(?:text\/plain|[a-z]+\/(?:[\w.-]+\+)?(?:json|xml))\b/i;
/** Files that a browser cannot use if they have one of those types. Without a type, they may be pages. */
const ASSET_EXTENSION = /^(?:[cm]?js|css|wasm|png|jpe?g|gif|webp|avif|svg|ico|woff2?|[ot]tf)$/;
/** Captures the subtype without a legacy prefix, such as `woff` in `application/x-font-woff`. */
const SUBTYPE = /^[a-z]+\/(?:x-)?(?:font-)?([\w.+-]+)[ \t]*(?:;|$)/;
/** The extensions of each subtype, other than the subtype's own name. */
const EXTENSIONS: ReadonlyMap<string, readonly string[]> = new Map(
  Object.entries({
    "atom+xml": ["atom", "xml"],
    "geo+json": ["geojson"],
    gzip: ["gz", "tgz"],
    html: ["htm"],
    icon: ["ico"],
    javascript: ["js", "mjs", "cjs"],
    jpeg: ["jpg"],
    json: ["map", "webmanifest", "geojson"],
    "manifest+json": ["webmanifest", "json"],
    markdown: ["md"],
    mp2t: ["ts"],
    mp4: ["m4a", "m4v"],
    mpeg: ["mp3", "mpg"],
    "octet-stream": ["bin"],
    ogg: ["oga", "ogv", "opus"],
    plain: ["txt"],
    quicktime: ["mov"],
    "rss+xml": ["rss", "xml"],
    sfnt: ["ttf", "otf"],
    "svg+xml": ["svg"],
    tiff: ["tif"],
    "vnd.microsoft.icon": ["ico"],
    "vnd.ms-fontobject": ["eot"],
    "xhtml+xml": ["xhtml"],
  }),
);
