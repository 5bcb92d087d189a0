package fencelock

import (
	"regexp"
	"strings"
)

var (
	// password matches a login in a URL, also a mistyped one, and the password of a connection string.
	password   = regexp.MustCompile(`(?is)[:/]/[^:]*:.*@|(password|pwd)\s*=`)
	quotedText = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"`)
	// barePassword matches a password outside of quotes, as in a holder's label.
	barePassword = regexp.MustCompile(`(?i)([:/]/[^\s:/]*:)\S+(@)|((?:password|pwd)=)\S+`)
)

// withoutPassword returns a name or an option's value, or a placeholder if it has a password. A program may give its URL in
// the wrong place.
func withoutPassword(text string) string {
	if password.MatchString(text) {
		return "<URL>"
	}
	return text
}

// hidePasswords returns the message without passwords. A quoted text that has one becomes "<URL>", and any other
// password becomes ***.
func hidePasswords(message string) string {
	message = quotedText.ReplaceAllStringFunc(message, func(quoted string) string {
		return `"` + withoutPassword(quoted[1:len(quoted)-1]) + `"`
	})
	return barePassword.ReplaceAllStringFunc(message, func(found string) string {
		// The advice in an error has the literal word "password" in its example URL, which is no secret.
		if strings.HasSuffix(strings.ToLower(found), ":password@") {
			return found
		}
		return barePassword.ReplaceAllString(found, "$1$3***$2")
	})
}
