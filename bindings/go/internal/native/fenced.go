//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"encoding/binary"
	"sync"
	"unsafe"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// lockKeysSize is the room for the lock's keys in a script call. A long name needs more, and a second C call.
const lockKeysSize = 512

// fencedScript returns a call that has only the script's hash and source.
var fencedScript = sync.OnceValue(func() engine.ScriptCall {
	return engine.ScriptCall{SHA1: C.GoString(C.fencelock_fenced_sha1()), Source: C.GoString(C.fencelock_fenced_source())}
})

// fencer implements [engine.Fencer] for a lease, or for a name and a fence if lease is nil.
type fencer struct {
	lease *C.fencelock_lease
	name  string
	fence uint64
}

func (library) Fencer(name string, fence uint64) engine.Fencer {
	return fencer{name: name, fence: fence}
}

func (l *lease) ScriptCall(mark *string, commands [][]string) (engine.ScriptCall, error) {
	return fencer{lease: l.native}.ScriptCall(mark, commands)
}

func (l *lease) CheckStatus(status int64, failure string) error {
	return fencer{lease: l.native}.CheckStatus(status, failure)
}

func (f fencer) ScriptCall(mark *string, commands [][]string) (engine.ScriptCall, error) {
	var markBytes *C.char
	var markLength C.size_t
	if mark != nil {
		// An empty mark needs a pointer too, or it would count as none.
		markBytes, markLength = cString(*mark), C.size_t(len(*mark))
	}
	name, nameLength := cText(f.name)
	packed := packCommands(commands)
	size := C.size_t(2*len(packed)+lockKeysSize) + markLength
	for {
		out := make([]byte, size)
		var cErr *C.fencelock_error
		status := C.fencelock_fenced_call_packed(f.lease, name, nameLength, C.uint64_t(f.fence), markBytes, markLength,
			cUint8s(packed), C.size_t(len(packed)), cUint8s(out), C.size_t(len(out)), &size, &cErr)
		if status != C.FENCELOCK_OK {
			return engine.ScriptCall{}, takeError(status, cErr)
		}
		if int(size) <= len(out) {
			// The words follow the counts of keys and of arguments.
			call := fencedScript()
			call.SetWords(out[8:size], int(binary.LittleEndian.Uint32(out)))
			return call, nil
		}
	}
}

// packCommands encodes each command as its number of words, and each word as its length and its bytes.
func packCommands(commands [][]string) []byte {
	packed := make([]byte, 0, 128)
	for _, words := range commands {
		packed = binary.LittleEndian.AppendUint32(packed, uint32(len(words)))
		for _, word := range words {
			packed = append(binary.LittleEndian.AppendUint32(packed, uint32(len(word))), word...)
		}
	}
	return packed
}

func cUint8s(b []byte) *C.uint8_t { return (*C.uint8_t)(unsafe.SliceData(b)) }

func (f fencer) CheckStatus(status int64, failure string) error {
	var cErr *C.fencelock_error
	name, nameLength := cText(f.name)
	text, textLength := cText(failure)
	return takeError(C.fencelock_fenced_check(f.lease, name, nameLength, C.int64_t(status), text, textLength, &cErr), cErr)
}
