package engine

import "encoding/binary"

// Fencer builds the calls of the script that runs Redis commands under one fencing token.
type Fencer interface {
	// ScriptCall checks the lease, if there is one, and builds the call. mark is nil for none.
	ScriptCall(mark *string, commands [][]string) (ScriptCall, error)
	// CheckStatus interprets the first element of the script's reply. failure is the text at the index -status.
	CheckStatus(status int64, failure string) error
}

// ScriptCall is one call of the fenced script.
type ScriptCall struct {
	SHA1, Source string
	Keys, Args   []string
}

// SetWords sets the keys and arguments from words that each follow their length, a little-endian uint32.
func (c *ScriptCall) SetWords(packed []byte, keyCount int) {
	// All words share one copy of the bytes.
	text, words := string(packed), make([]string, 0, 16)
	for at := 0; at < len(text); {
		end := at + 4 + int(binary.LittleEndian.Uint32(packed[at:]))
		words, at = append(words, text[at+4:end]), end
	}
	c.Keys, c.Args = words[:keyCount:keyCount], words[keyCount:]
}

// FileOpener is a [Lease] of an engine that has fenced files.
type FileOpener interface {
	// OpenFile checks the lease, and opens a fenced file under it.
	OpenFile(path string) (File, error)
}

// File is an engine's handle for a fenced file.
type File interface {
	// Read returns nil if the file is missing, and an empty slice if it is empty.
	Read() ([]byte, error)
	Replace(content []byte) error
	Free()
}
