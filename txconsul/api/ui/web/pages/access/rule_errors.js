// The API's errors for a wrong permission in a policy. They are Consul's, and have a Go value in place of a line.

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const OF_CLUSTER = new RegExp(String.raw`Invalid (?<kind>\w+) policy: (?<policy>${QUOTED})`);
const OF_NAME = new RegExp(
  String.raw`Invalid (?<kind>\w+) (?<ofIntentions>intentions )?policy: &acl\.\w+\{\w+:(?<name>${QUOTED}),` +
    String.raw` Policy:(?<policy>${QUOTED})(?:, Intentions:(?<intentions>${QUOTED}))?.*\}`,
);

// The number of the line with the last of some texts, which follow the kind of a rule. 0 if they are written otherwise.
function lineOf(rules, kind, texts) {
  const code = rules.replace(/^[ \t]*(#|\/\/).*/gm, "");
  let end = code.search(new RegExp(String.raw`\b${kind}\b`, "i"));
  for (const text of texts) {
    const start = end < 0 ? -1 : code.indexOf(text, end);
    end = start < 0 ? -1 : start + text.length;
  }
  return end < 0 ? 0 : code.slice(0, end).split("\n").length;
}

// Such an error with its line and the valid words. Any other stays as it is.
export function inPlainWords(message, rules = "") {
  const found = OF_NAME.exec(message) || OF_CLUSTER.exec(message);
  if (!found) return message;
  const { kind, name, ofIntentions, policy, intentions } = found.groups;
  const [field, word] = ofIntentions ? ["intentions", intentions] : ["policy", policy];
  const isMissing = word === '""';
  const line = lineOf(rules, kind, [name, !isMissing && word].filter(Boolean));
  const rule = name ? `${kind} ${name}` : kind;
  const fault = isMissing ? `${rule} has no policy` : `${word} is not valid as the ${field} of ${rule}`;
  const valid = /^key(_prefix)?$/.test(kind) ? '"read", "list", "write" or "deny"' : '"read", "write" or "deny"';
  return `${message.slice(0, found.index)}${line ? `Line ${line}: ` : ""}${fault}. Use ${valid}.`;
}
