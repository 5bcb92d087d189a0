//go:build cgo && linux && !fencelock_native

package native

// The linker takes the first libfencelock.a that it finds, in the folders of CGO_LDFLAGS and then in these. The last one is
// empty, so that there always is one: then the functions are missing, and the WebAssembly module serves. The empty
// one is beside this file, because `go mod vendor` copies no folder without Go files.

/*
#cgo LDFLAGS: -L/usr/local/lib -L/usr/local/lib64 -L/usr/lib -L/usr/lib64 -L${SRCDIR}
#cgo LDFLAGS: -Wl,-undefined=fencelock_version -l:libfencelock.a -static-libgcc -lutil -lrt -lpthread -lm -ldl -lc
*/
import "C"
