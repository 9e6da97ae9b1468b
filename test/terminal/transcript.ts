/**
 * Parses the terminal sessions of a docs page and compares them with real output. A session is a `console` block. A
 * line that starts with `$ ` is a command, `> ` continues the command, and other lines are output. A `...` line matches
 * any lines, and a trailing `...` matches the rest of its line.
 *
 * Times, durations, sizes, process ids, worker names, generated ids and hashes are replaced by placeholders, and column widths are
 * ignored. All other text must match in order, except for lines sorted by due time, whose order depends on the time of
 * day.
 */

export interface Step {
  /** 1-based line number in the page. */
  readonly line: number
  readonly command: string
  readonly printed: readonly string[]
}

/** A file that a page shows and its sessions use: a code block whose first line names it in a comment. */
export interface ShownFile {
  readonly name: string
  readonly text: string
}

interface Block {
  readonly language: string
  /** 1-based line number of the block's first content line. */
  readonly line: number
  readonly lines: readonly string[]
}

export function stepsOf(markdown: string): Step[] {
  return blocksOf(markdown)
    .filter(block => block.language === 'console')
    .flatMap(stepsOfBlock)
}

export function filesOf(markdown: string): ShownFile[] {
  return blocksOf(markdown).flatMap(({ lines }) => {
    const name = /^(?:\/\/|#) ([\w./-]+\.(?:ts|js|cjs|mjs|json|yaml)|[\w-]*crontab)$/.exec(
      lines[0] ?? '',
    )?.[1]
    return name === undefined ? [] : [{ name, text: `${lines.join('\n')}\n` }]
  })
}

function blocksOf(markdown: string): Block[] {
  const blocks: Block[] = []
  let open: { language: string; line: number; lines: string[] } | undefined
  for (const [i, text] of markdown.split('\n').entries()) {
    const fence = /^```(\w*)$/.exec(text)
    if (open === undefined) {
      if (fence !== null) open = { language: fence[1] as string, line: i + 2, lines: [] }
    } else if (fence !== null) {
      blocks.push(open)
      open = undefined
    } else open.lines.push(text)
  }
  return blocks
}

function stepsOfBlock({ line, lines }: Block): Step[] {
  const steps: Array<{ line: number; command: string; printed: string[] }> = []
  for (const [i, text] of lines.entries()) {
    const last = steps.at(-1)
    if (text.startsWith('$ ')) steps.push({ line: line + i, command: text.slice(2), printed: [] })
    else if (last === undefined)
      throw new Error(`line ${line + i}: a session begins with "$ ", not "${text}"`)
    else if (text.startsWith('> ') && last.printed.length === 0) last.command += `\n${text.slice(2)}`
    else last.printed.push(text)
  }
  return steps
}

/** Describes the first mismatch, or returns undefined if the output matches. */
export function difference(expected: readonly string[], printed: readonly string[]): string | undefined {
  const wanted = trimmed(expected)
  const got = trimmed(printed)
  const memo = new Set<number>()
  let far = 0
  const fits = (i: number, j: number): boolean => {
    const key = i * (got.length + 1) + j
    if (memo.has(key)) return false
    far = Math.max(far, i)
    let same: boolean
    if (i === wanted.length) same = j === got.length
    else if (wanted[i] === '...') same = fits(i + 1, j) || (j < got.length && fits(i, j + 1))
    else same = j < got.length && sameLine(wanted[i] as string, got[j] as string) && fits(i + 1, j + 1)
    if (!same) memo.add(key)
    return same
  }
  if (fits(0, 0)) return undefined
  return `expected "${wanted[far] ?? 'the end'}" (its line ${far + 1}), printed was:\n${got.map(each => `    ${each}`).join('\n')}`
}

function sameLine(expected: string, printed: string): boolean {
  if (!expected.endsWith('...')) return kindsOf(expected) === kindsOf(printed)
  return kindsOf(printed).startsWith(kindsOf(expected.slice(0, -3)).trimEnd())
}

function trimmed(lines: readonly string[]): string[] {
  const all = lines.map(line => line.trimEnd())
  while (all.at(-1) === '') all.pop()
  return inAnyOrder(all, /^ *\d{4}-\d\d-\d\d \d\d:\d\d +in /)
}

/** Sorts each group of consecutive lines that match `kind` by their normalized text. */
function inAnyOrder(lines: readonly string[], kind: RegExp): string[] {
  const all = [...lines]
  for (let from = 0; from < all.length; from++) {
    let to = from
    while (to < all.length && kind.test(all[to] as string)) to++
    if (to === from) continue
    const sorted = all.slice(from, to).sort((a, b) => (kindsOf(a) < kindsOf(b) ? -1 : 1))
    all.splice(from, to - from, ...sorted)
    from = to
  }
  return all
}

/** Placeholder patterns. A longer pattern must precede any pattern that matches a part of it. */
const KINDS: readonly (readonly [pattern: RegExp, kind: string])[] = [
  [/\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z| ?[+-]\d\d:\d\d)?/g, '<instant>'],
  [/\b\d{4}-\d\d-\d\d\b/g, '<date>'],
  [/\b\d\d:\d\d(?::\d\d(?:\.\d+)?)?\b/g, '<time>'],
  [/\b(process|pid) \d+/g, '$1 <pid>'],
  [/\S+\/\d+-[0-9a-f]{6}(?=: \d+ running)/g, '<worker>'],
  [/(?<![\w-])[0-9a-z]{12}_[0-9a-z]{9}(?![\w-])/g, '<id>'],
  [/@\d{13}\b/g, '@<instant>'],
  [/\b(?=[0-9a-f]*\d)[0-9a-f]{16,}\b/g, '<hash>'],
  [/\b\d+(?:\.\d+)? ?(?:KiB|MiB|GiB|TiB|kB|MB|GB|TB|B|bytes)\b/g, '<size>'],
  [/\b\d+(?:\.\d+)? ?(?:ms|us|s|m|min|h|d|w)\b(?: \d+(?:\.\d+)? ?(?:ms|s|m|min|h|d)\b)*/g, '<duration>'],
  [/\s+/g, ' '],
]

export function kindsOf(line: string): string {
  let text = line.trim()
  for (const [pattern, kind] of KINDS) text = text.replaceAll(pattern, kind)
  return text
}
