// The languages of values, and what is wrong with a text in one of them.
import { problemOfHCL } from "./hcl.js";

export const LANGUAGES = [
  ["text", "Text"],
  ["json", "JSON"],
  ["yaml", "YAML"],
  ["hcl", "HCL"],
];

// A guess, by the name of a key or else by how its value begins.
export function languageOf(name, text) {
  const ending = /\.(json|ya?ml|hcl|tf)$/i.exec(name)?.[1].toLowerCase();
  if (ending) return { yml: "yaml", tf: "hcl" }[ending] || ending;
  if (/^\s*[[{]/.test(text)) return "json";
  return /^---\s/.test(text) ? "yaml" : "text";
}

// Resolves to a sentence, or to "" if the text is valid.
export async function problemOf(language, text) {
  try {
    if (language === "json") JSON.parse(text);
    if (language === "yaml") (await import("../vendor/js-yaml.js")).loadAll(text);
    return language === "hcl" ? problemOfHCL(text) : "";
  } catch (error) {
    const place = error.mark ? `line ${error.mark.line + 1}: ` : "";
    return `${place}${error.reason || error.message}`;
  }
}
