/** Makes lock names and server messages safe to print. */

/** Characters that a terminal may interpret: controls, line separators, and those that change the direction of text. */
const CONTROLS = /[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** Returns the text as one line, with its control characters escaped. @internal */
export function escapeControls(text: string): string {
    return text.replace(CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns a text in quotes, as JSON that is safe to print. @internal */
export function quoted(text: string): string {
    return escapeControls(JSON.stringify(text));
}
