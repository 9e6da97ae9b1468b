/** Builds the timeline viewer as one self-contained HTML file with inline styles, script and data. */

import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { bundle } from './bundle.ts'
import { type Detail, type PageData, packRecording, type Recording } from './recording.ts'
import { violationsOf } from './violations.ts'

export interface PageParts {
  readonly title: string
  readonly facts: readonly Detail[]
  readonly recording: Recording
  /** The checkers' messages. */
  readonly faults: readonly string[]
}

export function renderViewerHtml({ title, facts, recording, faults }: PageParts): string {
  const data: PageData = {
    title,
    facts,
    recording: packRecording(recording),
    violations: violationsOf(faults, recording),
  }
  return fillTemplate(read('page.html'), {
    PAGE_TITLE: escapedText(title),
    '/* page.css */': `${read('colours.css')}${read('page.css')}`,
    '// browser/main.ts': bundle(resolveAsset('browser/main.ts')),
    '"PAGE_DATA"': escapedJson(data),
  })
}

/** Replaces the placeholders in one pass, so that inserted text is never treated as a placeholder. */
function fillTemplate(template: string, parts: Readonly<Record<string, string>>): string {
  const places = Object.keys(parts).map(place => place.replaceAll(/[.*]/g, '\\$&'))
  return template.replaceAll(new RegExp(places.join('|'), 'g'), place => parts[place] ?? '')
}

/** Escapes `<`, so that the JSON cannot close the script element that contains it. */
function escapedJson(value: unknown): string {
  return JSON.stringify(value).replaceAll('<', '\\u003c')
}

function escapedText(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
}

function read(name: string): string {
  return readFileSync(resolveAsset(name), 'utf8')
}

function resolveAsset(name: string): string {
  return fileURLToPath(new URL(name, import.meta.url))
}
