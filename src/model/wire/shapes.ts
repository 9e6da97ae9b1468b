/**
 * Building blocks that validate parsed JSON against a TypeScript type. Unknown fields pass, so that a newer version can
 * add fields. A mismatch names the field and its type but never its value, which may be user data.
 */

export interface Mismatch {
  /** The location in the validated value, such as `.runs[2].id`. */
  readonly path: string
  readonly problem: string
}

/** Returns the first mismatch, or undefined if the value is valid. */
export interface Shape<T> {
  (value: unknown): Mismatch | undefined
  /** Never set. It makes the compiler reject a shape that is stricter than its type, such as a forgotten `optional()`. */
  readonly accepts?: (value: T) => void
}

type Accepted<S> = S extends Shape<infer T> ? T : never
/** The objects that these field shapes accept. A field that may be undefined may also be absent. */
type ObjectOf<F> = {
  readonly [K in keyof F as undefined extends Accepted<F[K]> ? never : K]: Accepted<F[K]>
} & { readonly [K in keyof F]?: Accepted<F[K]> }

export const string = matching<string>('a string', value => typeof value === 'string')
export const number = matching<number>('a finite number', Number.isFinite)
export const integer = matching<number>('an integer', Number.isSafeInteger)
export const boolean = matching<boolean>('a boolean', value => typeof value === 'boolean')
export const anything: Shape<unknown> = () => undefined

export function matching<T>(expected: string, isValid: (value: unknown) => boolean): Shape<T> {
  return value => (isValid(value) ? undefined : mismatch(value, expected))
}

export function oneOf<const T extends string>(...allowed: readonly T[]): Shape<T> {
  return matching(`one of ${allowed.join(', ')}`, value => allowed.includes(value as T))
}

export function optional<T>(shape: Shape<T>): Shape<T | undefined> {
  return value => (value === undefined ? undefined : shape(value))
}

export function nullable<T>(shape: Shape<T>): Shape<T | null> {
  return value => (value === null ? undefined : shape(value))
}

export function list<T>(item: Shape<T>): Shape<readonly T[]> {
  return value => {
    if (!Array.isArray(value)) return mismatch(value, 'an array')
    for (let i = 0; i < value.length; i++) {
      const found = item(value[i])
      if (found !== undefined) return inside(`[${i}]`, found)
    }
    return undefined
  }
}

export function pair<A, B>(first: Shape<A>, second: Shape<B>): Shape<readonly [A, B]> {
  return value =>
    Array.isArray(value)
      ? (inside('[0]', first(value[0])) ?? inside('[1]', second(value[1])))
      : mismatch(value, 'an array')
}

/** Validates the listed fields of an object, and ignores the others. */
export function object<F extends Readonly<Record<string, Shape<never>>>>(fields: F): Shape<ObjectOf<F>> {
  const entries = Object.entries(fields)
  return value => {
    if (typeof value !== 'object' || value === null || Array.isArray(value))
      return mismatch(value, 'an object')
    for (const [name, shape] of entries) {
      const found = shape((value as Record<string, unknown>)[name])
      if (found !== undefined) return inside(`.${name}`, found)
    }
    return undefined
  }
}

/** Describes the type of a value for an error message, without revealing the value. */
export function typeText(value: unknown): string {
  if (value === undefined) return 'missing'
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'an array'
  return typeof value === 'object' ? 'an object' : `a ${typeof value}`
}

function mismatch(value: unknown, expected: string): Mismatch {
  return { path: '', problem: `is ${typeText(value)} (expected ${expected})` }
}

function inside(step: string, found: Mismatch | undefined): Mismatch | undefined {
  return found && { path: step + found.path, problem: found.problem }
}
