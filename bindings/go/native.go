//go:build cgo && (fencelock_native || (linux && !netgo))

package fencelock

// Clients use the C library if the linker finds it. Any cgo package makes a program depend on the system's libc, so a
// netgo build, which is meant to be static, omits this import unless it also has the tag fencelock_native.
import _ "github.com/fencelock/fencelock/bindings/go/internal/native"
