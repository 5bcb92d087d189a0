//go:build cgo && (fencelock_native || !linux)

package native

// With the tag fencelock_native, and on systems other than Linux, pkg-config must find the library, or the build fails.

/*
#cgo CFLAGS: -DFENCELOCK_REQUIRED
#cgo pkg-config: fencelock-static
*/
import "C"
