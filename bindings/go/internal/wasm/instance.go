package wasm

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/fencelock/fencelock/bindings/go/internal/module"
)

// instance is one running module. It hosts one client, or all memory: clients, which must share their stores.
type instance struct {
	// mutex serializes calls of the module, and guards the fields below.
	mutex  sync.Mutex
	module *module.Module
	memory *[]byte
	clock  clock
	// sessions holds the instance's clients by their numbers in the module, so that they can wake each other.
	sessions map[uint32]*session
	// panic is the message of the bug that has ended the module; empty while the module works.
	panic string
}

// sharedInstance hosts all memory: clients, as their stores live in the module's memory.
var sharedInstance struct {
	sync.Mutex
	instance *instance
}

func newInstance() *instance {
	i := &instance{sessions: map[uint32]*session{}, clock: newClock()}
	i.module = module.New(i)
	i.memory = i.module.Xmemory().Slice()
	return i
}

// sharedInstanceOr returns the shared instance. If there is none, or it has panicked, candidate replaces it.
func sharedInstanceOr(candidate *instance) *instance {
	sharedInstance.Lock()
	defer sharedInstance.Unlock()
	if sharedInstance.instance == nil || sharedInstance.instance.hasPanicked() {
		sharedInstance.instance = candidate
	}
	return sharedInstance.instance
}

func (i *instance) hasPanicked() bool {
	i.mutex.Lock()
	defer i.mutex.Unlock()
	return i.panic != ""
}

// forget frees the module's memory for a client whose session was garbage-collected.
func (i *instance) forget(client int32) {
	i.mutex.Lock()
	defer i.mutex.Unlock()
	if i.panic == "" {
		i.module.Xforget_client(client)
	}
}

func (i *instance) bytes(at, length int32) []byte { return (*i.memory)[uint32(at):][:length] }

// The methods below are the module's imports.

// Xrandom fills memory with cryptographically secure random bytes.
func (i *instance) Xrandom(to, count int32) {
	if _, err := rand.Read(i.bytes(to, count)); err != nil {
		panic(err)
	}
}

// Xread reads the start of a file, and returns the number of bytes. On failure, it writes the error's text instead, and
// returns -1 minus that text's length.
func (i *instance) Xread(path, length, to, capacity int32) int32 {
	into := i.bytes(to, capacity)
	count, err := readFile(string(i.bytes(path, length)), into)
	if err == nil {
		return int32(count)
	}
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		err = failed.Err
	}
	return -1 - int32(copy(into, err.Error()))
}

func readFile(path string, into []byte) (int, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	count, err := io.ReadFull(file, into)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return count, err
}

// Xpanicked stores the message of a panic in the module. The running call traps afterwards.
func (i *instance) Xpanicked(text, length int32) {
	if i.panic == "" {
		i.panic = string(i.bytes(text, length))
	}
}
