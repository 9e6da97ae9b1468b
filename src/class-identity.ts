/**
 * A process can load several copies of the package, such as both module formats, or one copy in each bundle. Every
 * exported class must therefore recognize the instances of its other copies.
 */

/** Makes `instanceof type` true for instances of any class with the same `name`. Subclasses keep the ordinary check. */
export function shareIdentity(type: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`carillon.class.${name}`)
  Object.defineProperty(type.prototype, brand, { value: true })
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value)
      return typeof value === 'object' && value !== null && brand in (Object.getPrototypeOf(value) ?? {})
    },
  })
}
