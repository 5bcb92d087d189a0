/** Makes lock names and server messages safe to print. */

/** Characters that a terminal may interpret: controls, line separators, and those that change the direction of text. */
const CONTROLS = /[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** Returns the text as one line, with its control characters escaped. @internal */
export function escapeControls(text: string): string {
    return text.replace(CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** A login in a URL, also a mistyped one, or the password of a connection string. */
const PASSWORD = /[:/]\/[^:]*:.*@|(password|pwd)\s*=/is;
const QUOTED_TEXT = /"(?:[^"\\]|\\.)*"/gs;
/** A password outside of quotes, as in a holder's label. The literal word "password" in an error's example URL is not matched. */
const BARE_PASSWORD = /([:/]\/[^\s:/]*:)(?!password@)\S+(?=@)|((?:password|pwd)=)\S+/gi;

/** Returns a name or an option's value, or a placeholder if it has a password. A program may give its URL in the wrong place. @internal */
export function withoutPassword(text: string): string {
    return PASSWORD.test(text) ? "<URL>" : text;
}

/**
 * Hides the passwords in a message. A quoted text that has one becomes `"<URL>"`, and a password outside of quotes `***`.
 *
 * @internal
 */
export function hidePasswords(message: string): string {
    return message
        .replace(QUOTED_TEXT, (text) => (PASSWORD.test(text) ? '"<URL>"' : text))
        .replace(BARE_PASSWORD, "$1$2***");
}

/** Returns what `console.log` shows for a lock: the object itself, unless its name has a password. @internal */
export function inspectNamed(lock: { readonly name: string }): unknown {
    return PASSWORD.test(lock.name) ? `${lock.constructor.name} { ${quoted(lock.name)} }` : lock;
}

/** Returns a text in quotes, as JSON that is safe to print. @internal */
export function quoted(text: string): string {
    return escapeControls(JSON.stringify(withoutPassword(text)));
}
