/** The start of the reason that a node gives for not being ready while it waits for its admission to a mesh. */
export const AWAITING_ADMISSION =
  'this node has not joined a mesh yet, and waits for its members to admit it (they admit new nodes one at a time)'
