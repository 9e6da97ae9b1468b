/**
 * A whole number. The OpenAPI document declares a field of this type as an integer.
 *
 * @asType integer
 */
export type Integer = number

/**
 * A whole number that is not negative.
 *
 * @asType integer
 * @minimum 0
 */
export type Count = number
