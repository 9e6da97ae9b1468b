/**
 * Converts the command lines of systemd.service(5) to shell commands. Their syntax only resembles the shell's: `>`, `|`
 * and `*` are literal, quotes do not prevent variable expansion, and `%` starts a specifier. Each word is therefore
 * parsed and quoted again.
 */

import { NotImportable, quoteShellWord } from './reading.ts'
import { appendWords } from './unit-environment.ts'

/** The setting that is being converted. */
export interface SettingContext {
  readonly unit: string
  readonly remark: (reason: string) => void
}

interface UnitEnvironment {
  /** The variables of `Environment=`. */
  readonly variables: ReadonlyMap<string, string>
  /** The commands that read the environment files. systemd reads the files again for each process. */
  readonly loads: readonly string[]
}

interface UnitWord {
  readonly written: string
  /** The word with quotes and escapes resolved. */
  readonly text: string
}

/** Shell expressions for the user and machine specifiers, which are evaluated when the task runs. */
const RUNTIME_SPECIFIERS: Readonly<Record<string, string>> = {
  h: '"$HOME"',
  u: '"$(id -un)"',
  U: '"$(id -u)"',
  g: '"$(id -gn)"',
  G: '"$(id -g)"',
  H: '"$(uname -n)"',
  v: '"$(uname -r)"',
  T: '/tmp',
  V: '/var/tmp',
}
const CHARACTER_BY_ESCAPE: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  s: ' ',
  t: '\t',
  v: '\v',
}
const WORD_PATTERN = /(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\\.?|[^ \t"'\\])+(["'])?|(["'])/gs
const ESCAPE_OR_QUOTE_PATTERN =
  /(?:\\x[\da-fA-F]{2}|\\[0-3][0-7]{2})+|\\u[\da-fA-F]{4}|\\U000[\da-fA-F]{5}|\\.|["']/gs
const VARIABLE_NAME_PATTERN = /^[A-Za-z_]\w*$/

/** Expands the specifiers that derive from the unit's name, and leaves the others unchanged. */
export function expandNameSpecifiers(text: string, unit: string): string {
  const [, whole = '', prefix = '', instance = ''] = /^(([^@]*)(?:@(.*))?)\.\w+$/.exec(unit) ?? []
  const unescaped = (name: string): string =>
    name.replaceAll('-', '/').replace(/(?:\\x[\da-fA-F]{2})+/g, decodedBytes)
  const values: Readonly<Record<string, string>> = {
    n: unit,
    N: whole,
    p: prefix,
    P: unescaped(prefix),
    i: instance,
    I: unescaped(instance),
    f: `/${unescaped(instance || prefix)}`,
  }
  return text.replace(/%(.)/g, (specifier, letter: string) => values[letter] ?? specifier)
}

/** The shell commands for one `Exec…=` line, in which a lone `;` separates commands. */
export function shellCommands(line: string, setting: SettingContext, environment: UnitEnvironment): string[] {
  const { words, isClosed } = wordsOf(line)
  if (!isClosed) throw new NotImportable(`${setting.unit} has a quote that is not closed.`)
  if (words.some(({ written }) => written === '#'))
    setting.remark(
      'has a #, which does not start a comment. The rest of the line is passed as arguments, as in systemd',
    )
  const commands: string[][] = [[]]
  for (const { written, text } of words)
    if (written === ';') commands.push([])
    else commands.at(-1)?.push(text)
  if (commands.at(-1)?.length === 0) commands.pop()
  return commands.map(([first = '', ...args]) => {
    const [, prefixes = '', program = ''] = /^([-@:+!|]*)(.*)$/s.exec(first) ?? []
    if (program === '') throw new NotImportable(`${setting.unit} has an empty command.`)
    if (/[+!]/.test(prefixes))
      setting.remark("runs with the node's privileges, because the + and ! prefixes are not imported")
    if (prefixes.includes('@')) {
      setting.remark('uses the @ prefix to set a custom process name, which is not imported')
      args.shift()
    }
    const isShell = prefixes.includes('|')
    if (isShell) setting.remark("runs in /bin/sh, not in the user's login shell")
    const argv = isShell ? ['/bin/sh', '-c', [program, ...args].join(' ')] : [program, ...args]
    const command = processCommand(argv, isShell || prefixes.includes(':'), setting, environment)
    return prefixes.includes('-') ? `{ ${command} || true; }` : command
  })
}

/** `isLiteral` turns variable expansion off. */
function processCommand(
  [program = '', ...args]: readonly string[],
  isLiteral: boolean,
  setting: SettingContext,
  { variables, loads }: UnitEnvironment,
): string {
  if (/^\$|\$\{/.test(program))
    throw new NotImportable(
      `The program of ${setting.unit} is '${program}', but systemd does not expand variables in a program path.`,
    )
  if (!/^[/%]/.test(program) && variables.has('PATH'))
    setting.remark(`${program} is looked up in the unit's PATH, not in systemd's fixed search path`)
  const isUsable = (name: string): boolean => {
    if (!VARIABLE_NAME_PATTERN.test(name))
      setting.remark(`'${name}' is not a variable name: it expands to nothing, as in systemd`)
    else if (loads.length === 0 && !variables.has(name))
      setting.remark(`the unit does not set ${name}: its value comes from the node's environment`)
    return VARIABLE_NAME_PATTERN.test(name)
  }
  const expanded = (part: string, i: number): string => {
    if (i % 2 === 0) return part && valueToShellWord(part, setting)
    if (part === '$$') return quoteShellWord('$')
    const name = expandNameSpecifiers(part.slice(2, -1), setting.unit)
    return isUsable(name) ? `"\${${name}}"` : ''
  }
  const steps = [...loads]
  let words = [valueToShellWord(program, setting)]
  for (const arg of args) {
    const name = expandNameSpecifiers(arg.slice(1), setting.unit)
    if (isLiteral) words.push(valueToShellWord(arg, setting))
    else if (!/^\$(?![{$])/.test(arg))
      words.push(
        arg
          .split(/(\$\$|\$\{[^}:]*\})/)
          .map(expanded)
          .join('') || "''",
      )
    else if (isUsable(name)) {
      steps.push(`set -- ${words.join(' ')}`, appendWords(name))
      words = ['"$@"']
    }
  }
  if (steps.length === 0 && program.startsWith('/')) return words.join(' ')
  // Without exec, sh could take the program for a builtin, a keyword or an assignment.
  return `(${[...steps, `exec ${words.join(' ')}`].join(' && ')})`
}

/**
 * Converts a unit file value to one quoted shell word. It expands systemd specifiers such as `%h`, but no variables or
 * wildcards.
 */
export function valueToShellWord(text: string, { unit, remark }: SettingContext): string {
  let [word, literal] = ['', '']
  for (const [i, part] of text.split(/(%.)/).entries()) {
    const atRun = RUNTIME_SPECIFIERS[part.slice(1)]
    if (i % 2 === 0) literal += part
    else if (part === '%%') literal += '%'
    else if (atRun !== undefined)
      [word, literal] = [`${word}${literal && quoteShellWord(literal)}${atRun}`, '']
    else {
      const value = expandNameSpecifiers(part, unit)
      if (value === part) remark(`the specifier ${part} is not expanded`)
      literal += value
    }
  }
  return literal === '' && word !== '' ? word : word + quoteShellWord(literal)
}

/**
 * Converts a path to a shell word. Wildcards stay unquoted so that they match files, as they do in `EnvironmentFile=`.
 */
export function globToShellWord(text: string, setting: SettingContext): string {
  return text
    .split(/([*?]|\[!?[\w.-]+\])/)
    .map((part, i) => (i % 2 === 1 ? part : part && valueToShellWord(part, setting)))
    .join('')
}

/** The words of a setting, up to the first unclosed quote. */
export function wordsOf(line: string): { words: UnitWord[]; isClosed: boolean } {
  const words: UnitWord[] = []
  for (const [written, inside, alone] of line.matchAll(WORD_PATTERN)) {
    if ((inside ?? alone) !== undefined) return { words, isClosed: false }
    words.push({ written, text: written === '\\;' ? ';' : unquoted(written) })
  }
  return { words, isClosed: true }
}

function unquoted(written: string): string {
  let quote = ''
  return written.replace(ESCAPE_OR_QUOTE_PATTERN, token => {
    const letter = token.charAt(1)
    if (token.length > 2)
      return /u/i.test(letter)
        ? String.fromCodePoint(Number.parseInt(token.slice(2), 16))
        : decodedBytes(token)
    if (letter !== '') return CHARACTER_BY_ESCAPE[letter] ?? (`\\"'`.includes(letter) ? letter : token)
    if (quote !== '' && quote !== token) return token
    quote = quote === '' ? token : ''
    return ''
  })
}

/** Decodes a run of hexadecimal or octal escapes as UTF-8. */
function decodedBytes(escapes: string): string {
  const bytes = escapes
    .split('\\')
    .slice(1)
    .map(each => Number(each.startsWith('x') ? `0${each}` : `0o${each}`))
  return Buffer.from(bytes).toString()
}
