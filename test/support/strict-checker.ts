/** Checks the log of strict-program.ts for violated guarantees. */

import type { Guarantee } from '../../src/index.ts'

export interface StrictTask {
  readonly id: string
  readonly guarantee: Guarantee
  /** Epoch ms. */
  readonly at: number
  /** The duration of the handler. */
  readonly ms: number
}

interface Story {
  /** The fences in log order. */
  readonly starts: string[]
  readonly ends: string[]
  readonly told: string[]
  isLost: boolean
}

function storiesOf(text: string): ReadonlyMap<string, Story> {
  const stories = new Map<string, Story>()
  for (const line of text.trim().split('\n')) {
    const [what, id = '', fence = ''] = line.split(' ')
    const story = stories.get(id) ?? { starts: [], ends: [], told: [], isLost: false }
    stories.set(id, story)
    if (what === 'lost') story.isLost = true
    else if (what === 'starts' || what === 'ends' || what === 'told') story[what].push(fence)
  }
  return stories
}

/**
 * Returns the violations. With `looksAtFences`, a completion counts only if callers received it. Otherwise every
 * handler completion counts, as in a system without fencing.
 */
export function brokenGuarantees(
  tasks: readonly StrictTask[],
  text: string,
  { looksAtFences }: { readonly looksAtFences: boolean },
): string[] {
  const stories = storiesOf(text)
  const broken: string[] = []
  for (const { id, guarantee } of tasks) {
    const { starts = [], ends = [], told = [], isLost = false } = stories.get(id) ?? {}
    const said = `${id}, ${guarantee}: starts ${starts}; ends ${ends}; told ${told}${isLost ? '; lost' : ''}`
    if (new Set(starts).size < starts.length) broken.push(`two attempts have one fence: ${said}`)
    if (guarantee === 'at-most-once') {
      if (starts.length > 1) broken.push(`started again: ${said}`)
      if (told.length === 0 && !isLost) broken.push(`nobody knows how it ended: ${said}`)
      continue
    }
    const accepted = new Set(looksAtFences ? told : ends)
    if (accepted.size === 0) broken.push(`missed: ${said}`)
    if (accepted.size > 1) broken.push(`ended twice: ${said}`)
    if (told.some(fence => !ends.includes(fence)))
      broken.push(`told of an end that no handler reached: ${said}`)
  }
  return broken
}

/** Returns the tasks for which the log has no outcome yet. */
export function openOf(tasks: readonly StrictTask[], text: string): string[] {
  const stories = storiesOf(text)
  return tasks
    .filter(({ id }) => {
      const { told = [], isLost = false } = stories.get(id) ?? {}
      return told.length === 0 && !isLost
    })
    .map(({ id }) => id)
}
