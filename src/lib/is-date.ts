/** Detects dates without `instanceof`, which fails if a test framework has replaced the global `Date`. */

export function isDate(value: unknown): value is Date {
  return typeof value === 'object' && Object.prototype.toString.call(value) === '[object Date]'
}
