package fencelock

import (
	"os"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/wasm"
)

// moduleVariable is the environment variable that chooses what runs the clients, for tests.
const moduleVariable = "FENCELOCK_MODULE"

// engines are all that this program has, the native one first.
func engines() []engine.Engine {
	if engine.Native == nil {
		return []engine.Engine{wasm.Engine}
	}
	return []engine.Engine{engine.Native, wasm.Engine}
}

// choose gives what runs a new client, and its name.
func choose(options *engine.ClientOptions) (engine.Engine, string, error) {
	switch wanted := os.Getenv(moduleVariable); {
	case wanted == "wasm", wanted == "" && (engine.Native == nil || options.TLSConfig != nil):
		return wasm.Engine, "wasm", nil
	case wanted == "native" && options.TLSConfig != nil:
		return nil, "", invalid(moduleVariable + " is native, but the C library can't use a tls.Config; " +
			"leave the variable out, or pass TLSCA and TLSCert")
	case wanted == "", wanted == "native" && engine.Native != nil:
		return engine.Native, "native", nil
	case wanted == "native":
		return nil, "", invalid(moduleVariable + " is native, but this program was built without the C library; " +
			"run fencelock-check, which says what is missing")
	default:
		return nil, "", invalid(moduleVariable + " is neither native nor wasm; set one of them, or leave it out")
	}
}
