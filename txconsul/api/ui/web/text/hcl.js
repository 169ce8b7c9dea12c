// A check of HCL's structure: quotes, brackets, and that each line of a block is an attribute or another block.

const CLOSING = { "{": "}", "[": "]", "(": ")" };
// What is skipped, a string, a heredoc, or one more character.
const TOKEN =
  /#.*|\/\/.*|\/\*[^]*?\*\/|"(?:\\.|\$\{(?:[^{}"]|"(?:\\.|[^"\\])*")*\}|(?!\$\{(?:[^{}"]|"(?:\\.|[^"\\])*")*\})[^"\\\n])*"|<<-?([A-Za-z_]\w*)\n[^]*?\n[ \t]*\1(?=\n|$)|[^]/g;
const ATTRIBUTE = /^("|[\w.-]+)\s*=/;
const BLOCK = /^[\w-]+(\s+("|[\w-]+))*\s*\{/;

export function problemOfHCL(text) {
  const open = []; // {bracket, line, isBlock}
  let line = 1;
  let statement = ""; // the statement so far, with " for each string
  const isBody = () => !open.length || open.at(-1).isBlock;
  const wrong = () => statement.trim() && !ATTRIBUTE.test(statement.trim()) && !BLOCK.test(statement.trim());
  for (const [token] of text.replaceAll("\r\n", "\n").matchAll(TOKEN)) {
    const isComment = /^(#|\/\/|\/\*)/.test(token);
    if (token === '"') return `line ${line}: this string has no end`;
    if (token in CLOSING) {
      const isBlock =
        token === "{" && isBody() && BLOCK.test(`${statement.trim()} {`) && !ATTRIBUTE.test(statement.trim());
      if (token === "{" && isBody() && !isBlock && !ATTRIBUTE.test(statement.trim()))
        return `line ${line}: this block has no name`;
      open.push({ bracket: token, line, isBlock, before: statement });
      if (isBlock) statement = "";
    } else if (Object.values(CLOSING).includes(token)) {
      if (isBody() && wrong()) return `line ${line}: this is neither an attribute (name = value) nor a block`;
      const last = open.pop();
      if (!last) return `line ${line}: ${token} closes nothing`;
      if (CLOSING[last.bracket] !== token)
        return `line ${line}: ${token} does not close the ${last.bracket} of line ${last.line}`;
      statement = last.isBlock ? "" : `${last.before}x`;
    } else if (token === "\n") {
      if (isBody()) {
        if (wrong()) return `line ${line}: this is neither an attribute (name = value) nor a block`;
        statement = "";
      }
    } else if (!isComment) statement += token.length > 1 ? '"' : token;
    line += token.split("\n").length - 1;
  }
  if (open.length) return `line ${open.at(-1).line}: this ${open.at(-1).bracket} is never closed`;
  return wrong() ? `line ${line}: this is neither an attribute (name = value) nor a block` : "";
}
