package wasm

import (
	"fmt"
	"sync"
)

// clientlessSessions holds instances without a client, for the module's pure functions. So these never delay a client's
// renewals, and the memory that a large command has needed is freed again.
var clientlessSessions = sync.Pool{New: func() any { return &session{instance: newInstance()} }}

// callClientless calls a function of the module that needs no client, and returns a copy of its record.
func callClientless(call func(s *session) int32) (result record) {
	defer func() {
		if bug := recover(); bug != nil {
			result = record{err: internalError(fmt.Sprint("the module has failed: ", bug))}
		}
	}()
	s := clientlessSessions.Get().(*session)
	result = s.readRecord(call(s))
	// After a panic, the instance is not reused.
	clientlessSessions.Put(s)
	return result
}
