/**
 * The YAML parsers of Kubernetes and AWS accept a quoted string or a flow collection that continues at any indentation. The specification does not.
 * Leading whitespace has no meaning in such lines, so indenting them makes the file valid without changing a value or a line number.
 */

const YAML_LINE_PATTERN = /^( *(?:- +)*)((?:[\w./:-]+|"[^"]*"|'[^']*') *:(?: +|$))?(?:[!&]\S*(?: +|$))*(.*)$/s

export function withIndentedContinuations(text: string): string {
  let flow = new BracketAndQuoteTracker()
  let padding = ''
  /** The column of the last key or list item. */
  let parent = -1
  let isInScalar = false
  const indented = (line: string): string => {
    if (/^---(?:\s|$)/.test(line)) {
      flow = new BracketAndQuoteTracker()
      isInScalar = false
      return line
    }
    if (flow.isOpen) {
      flow.read(line)
      return padding + line
    }
    if (/^\s*(?:#|$)/.test(line) || (isInScalar && line.search(/[^ ]/) > parent)) return line
    const [, lead = '', key, value = ''] = YAML_LINE_PATTERN.exec(line) ?? []
    if (key !== undefined) parent = lead.length
    else if (lead.includes('-')) parent = lead.lastIndexOf('-')
    isInScalar = /^[^"'[{#]/.test(value) && value !== '-'
    padding = ' '.repeat(lead.length + 1)
    if (!isInScalar) flow.read(value)
    return line
  }
  return text
    .split(/\r\n?|\n/)
    .map(indented)
    .join('\n')
}

/** Tracks the open brackets and the open quote across lines. */
class BracketAndQuoteTracker {
  #depth = 0
  #quote = ''

  get isOpen(): boolean {
    return this.#depth > 0 || this.#quote !== ''
  }

  read(line: string): void {
    for (let i = 0; i < line.length; i++) {
      const [before, char] = [line.charAt(i - 1), line.charAt(i)]
      if (this.#quote !== '') {
        if (char === this.#quote) this.#quote = ''
        else if (char === '\\' && this.#quote === '"') i++
      } else if (char === '#' && before.trim() === '') return
      else if (`"'`.includes(char) && ` \t[{,:'`.includes(before)) this.#quote = char
      else if ('[{'.includes(char)) this.#depth++
      else if (']}'.includes(char)) this.#depth--
    }
  }
}
