/** A binary min-heap. `pop` returns the smallest item according to the comparator. */

export { default as Heap } from 'tinyqueue'
