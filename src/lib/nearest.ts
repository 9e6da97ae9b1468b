import { distance } from 'fastest-levenshtein'

/** The known name closest to `word`, if any is close. */
export function nearest(word: string, known: readonly string[]): string | undefined {
  let best: string | undefined
  let bestDistance = Math.max(2, Math.floor(word.length / 3)) + 1
  for (const each of known) {
    const found = distance(word.toLowerCase().slice(0, 200), each.toLowerCase().slice(0, 200))
    if (found < bestDistance) {
      bestDistance = found
      best = each
    }
  }
  return best
}
