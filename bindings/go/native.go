//go:build cgo && (fencelock_native || (linux && !netgo))

package fencelock

// The C library runs the clients if the linker finds it. Any package with C code makes a program need the system's
// libc, so a build with netgo, which is meant to be static, leaves this one out.
import _ "github.com/fencelock/fencelock/bindings/go/internal/native"
