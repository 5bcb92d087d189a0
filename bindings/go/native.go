//go:build cgo && fencelock_native

package fencelock

// This import links the C library, and sets engine.Native.
import _ "github.com/fencelock/fencelock/bindings/go/internal/native"
