/**
 * Returns the items in the order in which to release their locks. A waiting set queues at its first name. If that lock is released
 * last, the set finds the others free.
 *
 * @internal
 */
export function inReleaseOrder<T extends { readonly name: string }>(items: readonly T[]): readonly T[] {
    return items.length < 2 ? items : [...items].sort((a, b) => Number(a.name < b.name) - Number(a.name > b.name));
}
