/** Ends `text` with exactly one full stop, so that another sentence can follow. Driver errors come with and without one. */
export function withFullStop(text: string): string {
  return text.endsWith('.') ? text : `${text}.`
}
