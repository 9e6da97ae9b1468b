/** Parses the lines, components and values of an iCalendar file (RFC 5545), in time that is linear in the size of the file. */

import { CarillonError, isCarillonError } from '../../../../errors.ts'
import { type IcsDateTime, parseIcsDateTime } from '../rrule/rule.ts'

/** Limits nesting, because every END line searches the open components. Real files nest three levels deep. */
const DEPTH_MAX = 50

export interface Property {
  readonly parameters: string
  readonly value: string
  readonly line: number
}

export interface Component {
  readonly name: string
  readonly line: number
  readonly properties: Map<string, Property[]>
  readonly parts: Component[]
}

export function icsLineError(line: number, why: string, cause?: unknown): CarillonError {
  return new CarillonError('INVALID', `line ${line} of ics ${why}`, { field: 'ics', cause })
}

/** Parses the text and returns all of its VCALENDAR, VEVENT and VTIMEZONE components. */
export function parseComponents(text: string): Component[] {
  const found: Component[] = []
  const open: Component[] = []
  for (const { line, content } of unfoldLines(text)) {
    const [, written = '', parameters = '', value = ''] =
      /^([\w-]+) *((?:;(?:"[^"]*"|[^":])*)?):(.*)$/s.exec(content) ?? []
    const name = written.toUpperCase()
    const inner = open.at(-1)
    if (name === 'BEGIN') {
      const component: Component = {
        name: value.trim().toUpperCase(),
        line,
        properties: new Map(),
        parts: [],
      }
      if (inner?.name === 'VEVENT' && component.name === 'VEVENT')
        throw icsLineError(inner.line, 'begins an event that has no END.')
      if (open.length >= DEPTH_MAX)
        throw icsLineError(line, `is nested in ${DEPTH_MAX} components. Their END lines are missing.`)
      inner?.parts.push(component)
      open.push(component)
      if (['VCALENDAR', 'VEVENT', 'VTIMEZONE'].includes(component.name)) found.push(component)
    } else if (name === 'END' && /^VEVENT/i.test(value) && !open.some(each => each.name === 'VEVENT'))
      throw icsLineError(line, 'ends an event that has no BEGIN.')
    else if (name === 'END') open.length = Math.max(0, depthAfterEnd(open, value.trim().toUpperCase()))
    // Ignore empty properties, which some services write for every field that an event does not use.
    else if (name !== '' && value.trim() === '') continue
    else if (name !== '') {
      if (inner?.properties.has(name) === false) inner.properties.set(name, [])
      inner?.properties.get(name)?.push({ parameters, value: value.trim(), line })
    } else if (inner?.name === 'VEVENT' && /^(?:DTSTART|DTEND|DURATION|RRULE|RDATE|EXDATE)\b/i.test(content))
      throw icsLineError(line, `cannot be parsed: '${content.slice(0, 60)}'.`)
  }
  if (found.length === 0 && !/BEGIN:VCALENDAR/i.test(text))
    throw new CarillonError(
      'INVALID',
      'ics is not in iCalendar format, which begins with BEGIN:VCALENDAR. Pass the content of the file, not its name.',
      { field: 'ics' },
    )
  if (open.length > 0)
    throw icsLineError(
      open.at(-1)!.line,
      `begins a ${open.at(-1)!.name.slice(0, 40)} that has no END. The file is cut off.`,
    )
  return found
}

/** Returns how many components remain open after an END line. An END without a matching BEGIN is ignored. */
function depthAfterEnd(open: readonly Component[], name: string): number {
  const at = open.findLastIndex(each => each.name === name)
  return at < 0 ? open.length : at
}

/**
 * Splits the text into lines, and joins each continuation line (which starts with whitespace) to the previous line.
 * Indentation of the whole file, as in a template literal, is removed first.
 */
function unfoldLines(text: string): Array<{ readonly line: number; content: string }> {
  const allProperties = text.replaceAll('\ufeff', '').split(/\r{0,3}\n|\r/)
  const indent = /^[ \t]*/.exec(allProperties.findLast(each => /^\s*END:/i.test(each)) ?? '')?.[0] ?? ''
  const lines: Array<{ readonly line: number; content: string }> = []
  for (const [i, each] of allProperties.entries()) {
    const content = each.startsWith(indent) ? each.slice(indent.length) : each
    const before = lines.at(-1)
    if (content.trim() === '') continue
    if (before !== undefined && /^[ \t]/.test(content) && !/^\s+(?:BEGIN|END):[A-Z]+\s*$/.test(content))
      before.content += content.slice(1)
    else lines.push({ line: i + 1, content: content.trimStart() })
  }
  return lines
}

export function allProperties({ properties }: Component, name: string): readonly Property[] {
  return properties.get(name) ?? []
}

export function firstProperty(component: Component, name: string): Property | undefined {
  return allProperties(component, name)[0]
}

/** Parses a property's list of dates. For a period value, `rest` is the end or duration after the slash. */
export function dateTimesOf(
  property: Property,
  name: string,
): Array<IcsDateTime & { readonly rest?: string | undefined }> {
  const [, quoted, plain] = /; *TZID *= *(?:"([^"]*)"|([^;]*))/i.exec(property.parameters) ?? []
  const tz = (quoted ?? plain)?.trim().slice(0, 200)
  const isDate = /VALUE=DATE(?!-)/i.test(property.parameters)
  const values = property.value.split(',').flatMap(each => each.trim() || [])
  return values.map(value => {
    const [text = '', rest] = value.split('/')
    return {
      ...withLineNumber(property, () =>
        parseIcsDateTime(isDate ? text.replace(/T000000Z?$|Z$/, '') : text, tz, name),
      ),
      rest,
    }
  })
}

export function withLineNumber<T>({ line }: Property, read: () => T): T {
  try {
    return read()
  } catch (error) {
    throw isCarillonError(error) ? icsLineError(line, error.message, error) : error
  }
}

export function parseIcsDuration(text: string): { days: number; ms: number } | undefined {
  const parts =
    /^\+?P(?!$)(?:(\d{1,5})W)?(?:(\d{1,6})D)?(?:T(?:(\d{1,6})H)?(?:(\d{1,6})M)?(?:(\d{1,8})S)?)?$/i.exec(text)
  if (parts === null) return undefined
  const [weeks = 0, days = 0, hours = 0, minutes = 0, seconds = 0] = parts
    .slice(1)
    .map(each => Number(each ?? 0))
  return { days: weeks * 7 + days, ms: ((hours * 60 + minutes) * 60 + seconds) * 1000 }
}

export function unescaped(text: string): string {
  return text.replace(/\\(.)/g, (_, letter: string) => (/n/i.test(letter) ? ' ' : letter))
}
