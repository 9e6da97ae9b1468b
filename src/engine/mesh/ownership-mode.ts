/** The `mesh.ownership` mode, and the errors for a data directory that does not match the options or the mesh. */

import { CarillonError } from '../../errors.ts'

/** The mode is stored as the number of ranges: with a single range, one node owns all tasks. */
export function ownershipModeOf(ranges: number): 'spread' | 'single' {
  return ranges === 1 ? 'single' : 'spread'
}

export function ownershipMismatchError(ours: 'spread' | 'single'): CarillonError {
  return new CarillonError(
    'STORE_FORMAT',
    `The stored data was created with mesh.ownership '${ours}', which cannot be changed. Omit the option, or use an empty directory or database.`,
  )
}

export function databaseOwnershipError(stored: 'spread' | 'single'): CarillonError {
  return new CarillonError(
    'STORE_FORMAT',
    `The mesh in this database was created with mesh.ownership '${stored}', which cannot be changed. Omit the option, or use another database.`,
    { field: 'mesh.ownership' },
  )
}

export function rangeCountMismatchError(theirs: number, ours: number): CarillonError {
  if (ownershipModeOf(theirs) !== ownershipModeOf(ours))
    return new CarillonError(
      'STORE_FORMAT',
      `The mesh uses mesh.ownership '${ownershipModeOf(theirs)}', but this node's data was created with '${ownershipModeOf(ours)}'. Set mesh.ownership to '${ownershipModeOf(theirs)}' and use an empty data directory.`,
    )
  return new CarillonError(
    'STORE_FORMAT',
    `The mesh divides its tasks into ${theirs} hash ranges, but this data directory was created with ${ours}. Join with an empty data directory.`,
  )
}
