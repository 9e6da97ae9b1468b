/** Recognizes the entries that file systems, file managers and Git leave in a folder that its user regards as empty. */

const INCIDENTAL_NAMES = new Set([
  'lost+found',
  '.gitkeep',
  '.keep',
  '.DS_Store',
  '.localized',
  'Thumbs.db',
  'desktop.ini',
])

export function isIncidentalFile(name: string): boolean {
  // On other file systems than its own, macOS stores a file's attributes in `._NAME`.
  return INCIDENTAL_NAMES.has(name) || name.startsWith('._')
}
