/** Makes names and a server's texts safe to print. */

/** Characters that a terminal may obey: controls, line separators, and those that change the direction of text. */
const CONTROLS = /[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** Returns a text as one line, with its control characters spelled out. @internal */
export function visible(text: string): string {
    return text.replace(CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns a text in quotes, as JSON that is safe to print. @internal */
export function quoted(text: string): string {
    return visible(JSON.stringify(text));
}
