/**
 * Decides whether the text behind an allowlist's wildcard consists only of arguments. The rules hold for sh, dash, ksh
 * and bash. Anything else counts as an operator, so an error can only reject a harmless command.
 */

const VARIABLE = String.raw`\$(?:\w|\{\w+\})`
/** A dollar sign that expands nothing. */
const DOLLAR = String.raw`\$(?=[ ",.]|$)`
const BACKTICK = '`'

/** A quoted string, an escaped character or a variable. Any other character is a token too. */
const TOKEN_PATTERN = new RegExp(String.raw`'[^']*'|"(?:[^"\\]|\\.)*"|\\.|${VARIABLE}|\$(?= |$)|.`, 'gs')
const DOUBLE_QUOTED_PATTERN = new RegExp(
  String.raw`^"(?:[^\\$${BACKTICK}]|\\.|${VARIABLE}|${DOLLAR})*"$`,
  's',
)
/** Matches an entry whose last word is a program, which only assignments separate from an operator or the start. */
const PROGRAM_START_PATTERN = /(?:^|[;&|(\n])\s*(?:\w+=\S*\s+)*[^\s=]+$/
const OPERATORS = `;&|<>()\n${BACKTICK}`

/** True if the command's text from `start` on can neither run another program nor redirect a stream. */
export function hasOnlyArgumentsFrom(command: string, start: number): boolean {
  if (leavesProgramDirectory(command, start)) return false
  for (const { 0: token, index } of command.matchAll(TOKEN_PATTERN)) {
    // Quotes mean nothing in a comment, so a quoted line break could end the comment and start a command.
    if (token === '#' && /^\s?$/.test(command.charAt(index - 1)) && command.includes('\n', start))
      return false
    const next = command.charAt(index + 1)
    if (token === '$' && index + 1 >= start && next !== '' && next !== ' ') return false
    // A quote or backslash is a token of its own only if it is unfinished.
    if (token.length === 1 && `'"\\`.includes(token)) return false
    if (index + token.length <= start) continue
    if (
      token.length === 1 ? OPERATORS.includes(token) : token[0] === '"' && !DOUBLE_QUOTED_PATTERN.test(token)
    )
      return false
  }
  return true
}

/** The wildcard of an entry such as `/opt/jobs/*` completes the program's path. */
function leavesProgramDirectory(command: string, start: number): boolean {
  if (!PROGRAM_START_PATTERN.test(command.slice(0, start))) return false
  const [rest = ''] = command.slice(start).split(/[ \t]/, 1)
  return (
    rest !== '' &&
    (/[^\p{L}\p{N}_./+@:,-]/u.test(rest) || `${command.charAt(start - 1)}${rest}`.includes('..'))
  )
}
