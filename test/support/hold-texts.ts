/** The expected explanation for a run that is held at a step which may be renamed or inserted. */

export function renameText(name: string, stored: string): string {
  return `at '${name}' ('${stored}' was completed earlier, but the handler did not call it this time. If the step was renamed, { was: '${stored}' } reuses the stored result and skips '${name}'. If the step is new, { added: true } executes '${name}')`
}
