//go:build cgo && linux && !fencelock_native

package native

// The linker uses the first libfencelock.a that it finds, in the folders of CGO_LDFLAGS and then in those below. The last
// folder has an empty archive, so that linking always succeeds: the weak functions are then missing, and clients use the
// WebAssembly module. The empty archive is next to this file, because `go mod vendor` skips folders without Go files.
// -Bstatic keeps the linker from choosing the shared library, as cgo refuses -l with a file's name.

/*
#cgo LDFLAGS: -L/usr/local/lib -L/usr/local/lib64 -L/usr/lib -L/usr/lib64 -L${SRCDIR}
#cgo LDFLAGS: -Wl,-undefined=fencelock_version -Wl,--push-state -Wl,-Bstatic -lfencelock -Wl,--pop-state
#cgo LDFLAGS: -static-libgcc -lutil -lrt -lpthread -lm -ldl -lc
*/
import "C"
