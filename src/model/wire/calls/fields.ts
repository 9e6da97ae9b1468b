/** The checks of a request's fields. A call's request type is derived from its checks. */

export type TypeGuard<T = unknown> = (value: unknown) => value is T
export type FieldGuards = Readonly<Record<string, TypeGuard>>
type GuardedType<C> = C extends TypeGuard<infer T> ? T : never
/** The object type that passes these checks. Fields that may be undefined are optional. */
export type ValidatedFields<F> = {
  readonly [K in keyof F as undefined extends GuardedType<F[K]> ? never : K]: GuardedType<F[K]>
} & {
  readonly [K in keyof F as undefined extends GuardedType<F[K]> ? K : never]?: GuardedType<F[K]>
}

export function check<T>(is: (value: unknown) => boolean): TypeGuard<T> {
  return is as TypeGuard<T>
}

export const isString = check<string>(value => typeof value === 'string')
export const isBoolean = check<boolean>(value => typeof value === 'boolean')
export const isNumber = check<number>(Number.isFinite)
export const isCount = check<number>(value => Number.isSafeInteger(value) && (value as number) >= 0)
export const areStrings = check<readonly string[]>(value => isList(value) && value.every(isString))
/** These two checks are shallow. The contents are validated where they are used. */
export const isObject = <T>(value: unknown): value is T => typeof value === 'object' && value !== null
export const isList = <T>(value: unknown): value is readonly T[] => Array.isArray(value)
export const listOf = <T>(is: TypeGuard<T>): TypeGuard<readonly T[]> =>
  check(value => isList(value) && value.every(is))
export const optional = <T>(is: TypeGuard<T>): TypeGuard<T | undefined> =>
  check(value => value === undefined || is(value))
