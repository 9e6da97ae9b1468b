/** Detects cursors that would make `run.each()` start over or end early. */

import { hash64Hex } from '../../lib/hash.ts'
import { isObject } from '../../lib/json.ts'
import { type EachPage, type LoopPage, loopError } from './loop-pages.ts'

/** The hashes of a few finished pages. They are part of the checkpoint, so that a repetition is found after a resume. */
export interface SeenPages {
  /** The first page's cursor, first item and end. */
  readonly first?: readonly string[] | undefined
  /** The latest page whose number is a power of two. Every cycle eventually reaches it again (Brent's algorithm). */
  readonly landmark?: string | undefined
}

interface PagePosition {
  /** The cursor with which the current page was fetched, as JSON. */
  readonly cursor?: string | undefined
  readonly pages: number
  seen?: SeenPages | undefined
}

/** Services mark their last page with these cursors, and answer them with the first page. */
const END_MARKERS = ['""', '0', '"0"', 'false']
const REMEMBERED_PAGES_MAX = 10_000
/** The names that services use for the next cursor, or for the fact that more pages follow. */
const CONTINUATION_FIELD =
  /^(?:next(?:page)?(?:cursor|token|marker|offset|url|link)?|(?:next)?continuation(?:token)?|has(?:more|next)(?:pages?)?|lastevaluatedkey)$/i

export class CursorCheck<Item> {
  readonly #loop: string
  readonly #position: PagePosition
  readonly #warn: (text: string) => void
  readonly #remembered = new Set<string>()
  #previous: string | undefined

  constructor(loop: string, position: PagePosition, warn: (text: string) => void) {
    this.#loop = loop
    this.#position = position
    this.#warn = text => warn(`run.each("${loop}") ${text}`)
  }

  /** Reports a page without a cursor whose other fields suggest that more pages follow. */
  checkLastPage(page: EachPage<Item>): void {
    const { items: _, cursor: __, ...others } = page
    const continuation = findContinuation(others)
    const isOmitted = this.#position.pages === 0 && !('cursor' in page)
    const field = continuation ?? (isOmitted ? Object.keys(others).slice(0, 5).join('`, `') : '')
    if (field === '') return
    const problem = `received a page with \`${field}\` but no \`cursor\`, so it cannot fetch another page. Return only { items, cursor }.`
    if (isOmitted && continuation !== undefined) throw loopError(this.#loop, problem)
    this.#warn(problem)
  }

  /** Returns false if the loop has passed its last page. Throws INVALID if the page repeats for another reason. */
  accepts(page: LoopPage<Item>): boolean {
    const { cursor = '', seen } = this.#position
    if (END_MARKERS.includes(cursor) && this.#isFirstPage(page, cursor)) {
      this.#warn(
        `has ended, because the cursor ${cursor} led back to the first page. Return no cursor after the last page.`,
      )
      return false
    }
    if (this.#repeats(page, seen))
      throw loopError(
        this.#loop,
        'received the same page and cursor twice. Return the cursor of the next page, and no cursor after the last page.',
      )
    if (cursor === '""' && page.cursor !== cursor)
      this.#warn(
        'continues after an empty cursor. If that cursor marks the last page, return undefined instead.',
      )
    return true
  }

  recordFinished(page: LoopPage<Item>): void {
    const { pages, seen } = this.#position
    const id = idOf(page)
    this.#previous = id
    if (this.#remembered.size < REMEMBERED_PAGES_MAX) this.#remembered.add(id)
    this.#position.seen = {
      first: pages === 0 ? traitsOf(page) : seen?.first,
      landmark: (pages & (pages - 1)) === 0 || page.cursor === this.#position.cursor ? id : seen?.landmark,
    }
  }

  /** The first page may have changed in the meantime, so one equal trait is enough. */
  #isFirstPage(page: LoopPage<Item>, cursor: string): boolean {
    // The first page had a cursor. A loop that counts down to page 0 ends without one.
    if (page.cursor === undefined) return false
    const { first = [] } = this.#position.seen ?? {}
    const matches = traitsOf(page).map((trait, i) => trait === first[i])
    // A loop that deletes its rows can use the same cursor for every page.
    if (first[0] === shortHash(cursor)) return cursor === '""' && !matches.includes(false)
    return matches.includes(true)
  }

  #repeats(page: LoopPage<Item>, seen: SeenPages | undefined): boolean {
    const id = idOf(page)
    if (id === this.#previous) return true
    // A loop that polls can receive an earlier page again, either empty or under a constant cursor.
    if (page.items.length === 0) return false
    if (id === seen?.landmark) return true
    return (
      page.cursor !== this.#position.cursor &&
      (this.#remembered.has(id) || traitsOf(page).join() === seen?.first?.join())
    )
  }
}

function idOf({ cursor, end }: Pick<LoopPage<unknown>, 'cursor' | 'end'>): string {
  return hash64Hex(`${cursor} ${end}`)
}

function traitsOf<Item>({ cursor = '', items, start, end }: LoopPage<Item>): string[] {
  return (items.length === 0 ? [cursor] : [cursor, start, end]).map(shortHash)
}

function shortHash(text: string): string {
  return hash64Hex(text).slice(0, 10)
}

/** Returns the path of a field such as `nextCursor` or `meta.has_more` that has a value. */
function findContinuation(fields: object, depth = 0): string | undefined {
  for (const [name, value] of Object.entries(fields)) {
    if (value && typeof value !== 'function' && CONTINUATION_FIELD.test(name.replace(/[_-]/g, '')))
      return name
    const inner =
      depth < 2 && isObject(value) && !ArrayBuffer.isView(value)
        ? findContinuation(value, depth + 1)
        : undefined
    if (inner !== undefined) return `${name}.${inner}`
  }
  return undefined
}
