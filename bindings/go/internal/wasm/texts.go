package wasm

import (
	"unicode/utf8"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// stringArgument is an optional string argument, with its name for error messages.
type stringArgument struct {
	name  string
	value *string
}

// checkUTF8 rejects strings that are not valid UTF-8, which the module would misread.
func checkUTF8(texts ...stringArgument) error {
	for _, text := range texts {
		if text.value != nil && !utf8.ValidString(*text.value) {
			return &engine.Failure{Code: engine.InvalidArgument, Message: text.name + " is not UTF-8"}
		}
	}
	return nil
}
