/** The line of `nomad acl token create` or `consul acl token create` that has the token, or the assignment of their variables. */
const LABELLED =
  /^(?:Secret ID\s*=|SecretID:|(?:export |set |\$env:)?(?:NOMAD|CONSUL_HTTP)_TOKEN\s*=)\s*(.*)/;
/** A comment follows a UUID or a quote. In any other token, `#` is an ordinary character. */
const TRAILING_COMMENT = /(?<=[\da-f]{12}|["'])\s+#.*/;
/** What an HTTP header can hold. */
export const HEADER_VALUE: RegExp = /^[\t\x20-\x7e\x80-\xff]+$/;
const WRAPPED_JWT = /^eyJ[\w\s-]+\.[\w\s-]+\.[\w\s-]+$/;

/**
 * Finds the token in a file's or a secret's text: alone, in quotes, as a shell's variable, as the JSON field `token`, or in the plain or
 * JSON output of `acl token create`.
 * @returns undefined unless the text has exactly one token.
 */
export function findToken(text: string): string | undefined {
  const trimmed = text.trim();
  const token = trimmed.startsWith("{") ? fieldIn(trimmed) : lineIn(trimmed);
  return HEADER_VALUE.test(token) || WRAPPED_JWT.test(token) ? token : undefined;
}

function fieldIn(json: string): string {
  const { SecretID, token = SecretID } = Object(tryParseJson(json));
  return typeof token === "string" ? token : "";
}

function lineIn(text: string): string {
  const all = text.split(/[\r\n]+/).map((line) => line.replace(TRAILING_COMMENT, "").trim());
  const lines = all.length === 1 ? all : all.filter((line) => /^[^#]/.test(line));
  const labelled = lines.flatMap((line) => LABELLED.exec(line)?.[1] ?? []);
  return (labelled.length > 0 ? labelled : lines).join("\n").replace(/^(["'])(.*)\1$/, "$2");
}

/** Parses JSON, or returns undefined for invalid JSON. The error of `JSON.parse` would quote the text, which may be a secret. */
export function tryParseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}
