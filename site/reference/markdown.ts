/** Markdown building blocks for the generated reference pages. */

/** Page texts by path, relative to docs/reference. */
export type Pages = Record<string, string>

export const NOTICE = '<!-- Generated from the source by `npm run docs:generate`. Do not edit. -->'

export function page(title: string, ...blocks: string[]): string {
  return `${[`# ${title}`, ...blocks, NOTICE].filter(block => block !== '').join('\n\n')}\n`
}

/** Returns an empty string if there are no rows. */
export function table(header: readonly string[], rows: ReadonlyArray<readonly string[]>): string {
  if (rows.length === 0) return ''
  const cell = (text: string): string => text.replaceAll('|', '\\|').replace(/\s*\n\s*/g, ' ')
  return [header, header.map(() => '---'), ...rows].map(row => `| ${row.map(cell).join(' | ')} |`).join('\n')
}

export function code(text: string): string {
  return `\`${text}\``
}

export function fence(language: string, text: string): string {
  return `\`\`\`${language}\n${text}\n\`\`\``
}

/** Escapes Markdown syntax in plain text, except inside code spans. */
export function escaped(text: string): string {
  return text.replace(/`[^`]*`|[<*\\]/g, match => (match.length === 1 ? `\\${match}` : match))
}

/** Turns a help fragment into a sentence. A leading identifier such as `dryRun` keeps its case. */
export function sentence(text = ''): string {
  const capitalized = escaped(text.trim()).replace(/^[a-z](?=[a-z-]*(?:[ ,]|$))/, letter =>
    letter.toUpperCase(),
  )
  return /(?:^|[.?!])$/.test(capitalized) ? capitalized : `${capitalized}.`
}

/** The text of a comment, on one line. */
export function commentText(comment: string): string {
  return comment
    .replace(/^\/[/*]+|\*\/$|^\s*\*(?!\/)/gm, '')
    .replace(/\s+/g, ' ')
    .trim()
}
