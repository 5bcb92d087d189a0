//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// optionSetter holds the first error from a series of calls of set.
type optionSetter struct {
	status C.int32_t
	cErr   *C.fencelock_error
}

// set applies an option, unless its value is nil or an earlier option has failed.
func set[T any](s *optionSetter, value *T, apply func(T, **C.fencelock_error) C.int32_t) {
	if value != nil && s.status == C.FENCELOCK_OK {
		s.status = apply(*value, &s.cErr)
	}
}

// setClientOptions copies Go's client options to the C library's.
func setClientOptions(to *C.fencelock_client_options, from *engine.ClientOptions) error {
	var s optionSetter
	bytesOf := func(apply func(*C.char, C.size_t, **C.fencelock_error) C.int32_t) func(string, **C.fencelock_error) C.int32_t {
		return func(value string, e **C.fencelock_error) C.int32_t {
			bytes, length := cText(value)
			return apply(bytes, length, e)
		}
	}
	set(&s, from.Prefix, bytesOf(func(b *C.char, l C.size_t, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_prefix(to, b, l, e)
	}))
	set(&s, from.ConnectTimeout, func(limit time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_connect_timeout_ms(to, millis(limit), e)
	})
	set(&s, from.ResponseTimeout, func(limit time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_response_timeout_ms(to, millis(limit), e)
	})
	set(&s, from.RecoveryPause, func(pause time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_recovery_pause_ms(to, millis(pause), e)
	})
	set(&s, &from.AcceptUnsafeServer, func(is bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_danger_accept_unsafe_server(to, cBool(is), e)
	})
	set(&s, &from.IsLazy, func(is bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_lazy(to, cBool(is), e)
	})
	set(&s, from.TLSCA, bytesOf(func(b *C.char, l C.size_t, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_ca_pem(to, b, l, e)
	}))
	set(&s, from.TLSCert, bytesOf(func(b *C.char, l C.size_t, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_cert_pem(to, b, l, e)
	}))
	set(&s, from.TLSKey, bytesOf(func(b *C.char, l C.size_t, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_key_pem(to, b, l, e)
	}))
	set(&s, from.TLSServerName, func(name string, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_server_name(to, cString(name), e)
	})
	set(&s, from.TLSMinVersion, func(version string, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_min_version(to, cString(version), e)
	})
	if from.AcceptInvalidCerts {
		set(&s, &from.AcceptInvalidCerts, func(is bool, e **C.fencelock_error) C.int32_t {
			return C.fencelock_client_options_set_danger_accept_invalid_certs(to, cBool(is), e)
		})
	}
	if from.Login != nil && s.status == C.FENCELOCK_OK {
		s.status = setLogin(to, from.Login, &s.cErr)
	}
	return takeError(s.status, s.cErr)
}

// lockOptions returns the C options of the first lock, with the other locks added; nil for the defaults. The caller
// must free them if callerFrees is true.
func (c *client) lockOptions(locks []engine.Lock) (options *C.fencelock_options, callerFrees bool, err error) {
	if len(locks) == 1 && locks[0].Tick == nil && !locks[0].Has("token") && !locks[0].Has("adopt") {
		return c.cachedOptions.get(&locks[0])
	}
	options, err = newOptions(&locks[0])
	for i := 1; err == nil && i < len(locks); i++ {
		var other *C.fencelock_options
		if other, err = newOptions(&locks[i]); err == nil {
			var cErr *C.fencelock_error
			bytes, length := cText(locks[i].Name)
			err = takeError(C.fencelock_options_add_lock(options, c.native, bytes, length, other, &cErr), cErr)
			C.fencelock_options_free(other)
		}
	}
	if err != nil {
		C.fencelock_options_free(options)
		return nil, false, err
	}
	return options, true, nil
}

func newOptions(from *engine.Lock) (*C.fencelock_options, error) {
	var to *C.fencelock_options
	var s optionSetter
	s.status = C.fencelock_options_new(&to, &s.cErr)
	for _, option := range from.Options {
		set(&s, &option, func(option engine.Option, e **C.fencelock_error) C.int32_t {
			var text *C.char
			if option.IsText {
				// A copy, as an empty string may have no pointer, and nil would make the value a number.
				text = cString(option.Text)
			}
			return C.fencelock_options_set(to, cString(option.Name), C.double(option.Number), text, C.size_t(len(option.Text)), e)
		})
	}
	set(&s, from.Tick, func(tick string, e **C.fencelock_error) C.int32_t {
		bytes, length := cText(tick)
		return C.fencelock_options_set_once(to, bytes, length, millis(from.Keep), e)
	})
	if s.status != C.FENCELOCK_OK {
		C.fencelock_options_free(to)
		return nil, takeError(s.status, s.cErr)
	}
	return to, nil
}

func cBool(is bool) C.int32_t {
	if is {
		return 1
	}
	return 0
}

// cString returns a NUL-terminated copy in Go's memory. C may use it only during one call.
func cString(s string) *C.char { return cBytes(append([]byte(s), 0)) }
