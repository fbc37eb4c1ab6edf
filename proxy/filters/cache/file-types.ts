/** Checks that a response is the kind of file that its URL names. */

/** Returns whether a `Content-Type` belongs to a lowercase file extension. A missing type belongs to none. */
export function isTypeOfExtension(contentType: string, extension: string): boolean {
  const subtype = SUBTYPE.exec(contentType.toLowerCase())?.[1];
  if (subtype === undefined) return false;
  return subtype === extension || EXTENSIONS.get(subtype)?.includes(extension) === true;
}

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
