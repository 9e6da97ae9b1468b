/** The expected explanation for a run that is held at a step which may be renamed or inserted. */

export function renameText(name: string, stored: string): string {
  return `at '${name}' ('${stored}' is stored but was not requested: if renamed, { was: '${stored}' } reuses the stored result and skips '${name}'; if inserted, { added: true } executes '${name}')`
}
