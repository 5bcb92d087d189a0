package fencelock

import (
	"errors"
	"os"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/wasm"
)

// moduleVariable is the environment variable by which tests force an engine: "native" or "wasm".
const moduleVariable = "FENCELOCK_MODULE"

// buildAdvice says how a program gets the C library.
const buildAdvice = "install the C library (`make install` in a clone of fencelock), and build with cgo and " +
	"`-tags fencelock_native`; if its PREFIX is not /usr/local, set PKG_CONFIG_PATH to PREFIX/lib/pkgconfig"

// engines returns the engines that are linked into this program, the native one first.
func engines() []engine.Engine {
	if engine.Native == nil {
		return []engine.Engine{wasm.Engine}
	}
	return []engine.Engine{engine.Native, wasm.Engine}
}

// chooseEngine returns the engine for a new client, and the engine's name.
func chooseEngine(options *engine.ClientOptions) (engine.Engine, string, error) {
	switch wanted := os.Getenv(moduleVariable); {
	case wanted == "wasm", wanted == "" && (engine.Native == nil || options.TLSConfig != nil):
		return wasm.Engine, "wasm", nil
	case wanted == "native" && options.TLSConfig != nil:
		return nil, "", invalidArgument(moduleVariable + " is native, but the C library can't use a tls.Config; " +
			"leave the variable out, or pass TLSCA and TLSCert")
	case wanted == "", wanted == "native" && engine.Native != nil:
		return engine.Native, "native", nil
	case wanted == "native":
		return nil, "", invalidArgument(moduleVariable + " is native, but this program was built without the C library; " + buildAdvice)
	default:
		return nil, "", invalidArgument(moduleVariable + " is neither native nor wasm; set one of them, or leave it out")
	}
}

// adviseNative extends the error for a URL that needs the C library with advice on how to get that library.
func adviseNative(err error, options *engine.ClientOptions) error {
	failure, ok := errors.AsType[*engine.Failure](err)
	if !ok || !failure.NeedsNative {
		return err
	}
	advice := buildAdvice
	switch {
	case options.TLSConfig != nil:
		advice = "leave TLSConfig out, which the C library can't use"
	case engine.Native != nil:
		advice = "unset " + moduleVariable
	}
	failure.Message += ". In Go, " + advice
	return failure
}
