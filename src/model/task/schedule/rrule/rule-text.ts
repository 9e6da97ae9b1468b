/**
 * Splits the text of the `rrule` option into its properties. The text may be copied from a calendar file (folded lines, Windows zone
 * names), spread over several lines of a program, or typed on a command line, where a space or `\n` separates the properties.
 */

import { ianaZoneOf } from '../windows-zones.ts'
import { checkZone } from '../zone.ts'
import { PART_NAMES, ruleError } from './rule.ts'

const PROPERTY_START_PATTERN =
  /^(?:DT(?:START|END|STAMP)|(?:R|EX)(?:RULE|DATE)|DURATION|BEGIN|SUMMARY|UID)[:;=]/i
const RULE_PART_PATTERN = new RegExp(`^(?:${PART_NAMES.join('|')}) ?=`, 'i')

/** One string per property, without whitespace and with IANA zone names. Throws INVALID for an unknown zone. */
export function splitProperties(text: string): string[] {
  const dates: string[] = []
  const words = unfoldLines(text.replace(/(?:\\r)?\\n/g, '\n'))
    .replace(/(?<=; *TZID=)(?:"([^"\n]*)"|[^;:\n]*(?=[;:]))/gi, (all, quoted?: string) =>
      zoneOfTzid(quoted ?? all),
    )
    .replace(/\s*([;,=:])[ \t]*/g, '$1')
    // Some libraries write dates as parts of the rule.
    .replace(/(?<=^|[;\s])(DTSTART|RDATE|EXDATE)=([^;\s]*);?/gi, (_, name: string, value: string) => {
      dates.push(`${name}:${value}`)
      return ''
    })
    .replace(/;(?=(?:DTSTART|RRULE|RDATE|EXDATE)[:;])/gi, '\n')
    .split(/\s+/)
  const properties: string[] = []
  for (const word of words.filter(each => each !== '')) {
    const previous = properties.at(-1) ?? ''
    if (continuesRule(previous, word))
      properties[properties.length - 1] += /[:;]$/.test(previous) ? word : `;${word}`
    else properties.push(word)
  }
  return [...dates, ...properties]
}

/** An indented line continues the previous line (RFC 5545, 3.1), unless it begins a property or a rule part. */
function unfoldLines(text: string): string {
  let result = ''
  for (const line of text.split(/[\r\n]+/)) {
    const content = line.trim()
    const isContinuation = /^\s/.test(line) || /[;,:=]$/.test(result)
    result +=
      isContinuation && !PROPERTY_START_PATTERN.test(content) && !RULE_PART_PATTERN.test(content)
        ? content
        : `\n${content}`
  }
  return result
}

function continuesRule(previous: string, word: string): boolean {
  const isRule = /^RRULE:/i.test(previous) || RULE_PART_PATTERN.test(previous)
  return isRule && /^\w+=/.test(word) && ![previous, word].every(each => /FREQ=/i.test(each))
}

function zoneOfTzid(tzid: string): string {
  const tz = ianaZoneOf(tzid.trim()) ?? tzid
  try {
    checkZone(tz)
  } catch (error) {
    throw ruleError('has an unknown TZID', (error as Error).message)
  }
  return tz
}
