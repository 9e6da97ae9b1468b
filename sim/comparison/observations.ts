/** What the callers and handlers of one execution of a program saw. Only the observations under one key have an order. */

export class Observations {
  readonly #byKey = new Map<string, string[]>()

  get count(): number {
    return [...this.#byKey.values()].reduce((sum, values) => sum + values.length, 0)
  }

  add(key: string, value: unknown): void {
    const values = this.#byKey.get(key) ?? []
    values.push(JSON.stringify(value) ?? 'undefined')
    this.#byKey.set(key, values)
  }

  /** Describes each key whose observations differ from the expected ones. */
  differencesFrom(expected: Observations): string[] {
    const keys = new Set([...expected.#byKey.keys(), ...this.#byKey.keys()])
    return [...keys].flatMap(key => {
      const [wanted, seen] = [expected, this].map(each => `[${each.#byKey.get(key)?.join(', ') ?? ''}]`)
      return wanted === seen ? [] : `${key}: ${seen} instead of ${wanted}`
    })
  }
}
