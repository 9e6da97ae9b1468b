/** The type without its `readonly` modifiers. */
export type Writable<T> = { -readonly [Key in keyof T]: T[Key] }
