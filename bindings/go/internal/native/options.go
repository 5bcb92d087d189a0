//go:build cgo

package native

// #include "native.h"
import "C"

import (
	"math"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// settings gives options to C until one is refused.
type settings struct {
	status C.int32_t
	failed *C.fencelock_error
}

// set gives one option, if the user did.
func set[T any](s *settings, given *T, give func(T, **C.fencelock_error) C.int32_t) {
	if given != nil && s.status == C.FENCELOCK_OK {
		s.status = give(*given, &s.failed)
	}
}

// clientOptions gives C ours.
func clientOptions(to *C.fencelock_client_options, from *engine.ClientOptions) error {
	var s settings
	bytesOf := func(give func(*C.char, C.size_t, **C.fencelock_error) C.int32_t) func(string, **C.fencelock_error) C.int32_t {
		return func(given string, e **C.fencelock_error) C.int32_t {
			bytes, length := text(given)
			return give(bytes, length, e)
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
	set(&s, &from.IsLazy, func(is bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_lazy(to, flag(is), e)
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
		return C.fencelock_client_options_set_tls_server_name(to, withNul(name), e)
	})
	set(&s, from.TLSMinVersion, func(version string, e **C.fencelock_error) C.int32_t {
		return C.fencelock_client_options_set_tls_min_version(to, withNul(version), e)
	})
	if from.AcceptInvalidCerts {
		set(&s, &from.AcceptInvalidCerts, func(is bool, e **C.fencelock_error) C.int32_t {
			return C.fencelock_client_options_set_danger_accept_invalid_certs(to, flag(is), e)
		})
	}
	return taken(s.status, s.failed)
}

// lockOptions makes C's options of a lock, and of those that are taken together with it; nil for the defaults. The
// caller frees them if they are its own.
func (c *client) lockOptions(locks []engine.Lock) (options *C.fencelock_options, isOwn bool, err error) {
	if len(locks) == 1 && locks[0].Tick == nil && locks[0].Token == nil {
		return c.known.of(&locks[0])
	}
	options, err = newOptions(&locks[0])
	for i := 1; err == nil && i < len(locks); i++ {
		var other *C.fencelock_options
		if other, err = newOptions(&locks[i]); err == nil {
			var failed *C.fencelock_error
			bytes, length := text(locks[i].Name)
			err = taken(C.fencelock_options_add_lock(options, c.native, bytes, length, other, &failed), failed)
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
	var s settings
	s.status = C.fencelock_options_new(&to, &s.failed)
	set(&s, from.TTL, func(ttl time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_ttl_ms(to, millis(ttl), e)
	})
	set(&s, from.Renew, func(renew bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_renew(to, flag(renew), e)
	})
	set(&s, from.MaxHold, func(limit time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_max_hold_ms(to, millis(limit), e)
	})
	set(&s, from.MinReplicas, func(count int, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_min_replicas(to, unsigned(count), e)
	})
	set(&s, from.Shared, func(shared bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_shared(to, flag(shared), e)
	})
	set(&s, from.Slots, func(count int, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_slots(to, unsigned(count), e)
	})
	set(&s, from.Linger, func(limit time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_linger_ms(to, millis(limit), e)
	})
	set(&s, from.ConfirmRelease, func(confirm bool, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_confirm_release(to, flag(confirm), e)
	})
	set(&s, from.Label, func(label string, e **C.fencelock_error) C.int32_t {
		bytes, length := text(label)
		return C.fencelock_options_set_label(to, bytes, length, e)
	})
	set(&s, from.Group, func(group string, e **C.fencelock_error) C.int32_t {
		bytes, length := text(group)
		return C.fencelock_options_set_group(to, bytes, length, e)
	})
	set(&s, from.Tick, func(tick string, e **C.fencelock_error) C.int32_t {
		bytes, length := text(tick)
		return C.fencelock_options_set_once(to, bytes, length, millis(from.Keep), e)
	})
	set(&s, from.Expiry, func(expiry time.Duration, e **C.fencelock_error) C.int32_t {
		return C.fencelock_options_set_expiry_ms(to, millis(expiry), e)
	})
	set(&s, from.Token, func(token string, e **C.fencelock_error) C.int32_t {
		bytes, length := text(token)
		return C.fencelock_options_set_token(to, bytes, length, e)
	})
	if s.status != C.FENCELOCK_OK {
		C.fencelock_options_free(to)
		return nil, taken(s.status, s.failed)
	}
	return to, nil
}

// unsigned gives C a number that it refuses if ours is one that it can't have.
func unsigned(count int) C.uint32_t {
	if count < 0 || count > math.MaxUint32 {
		return math.MaxUint32
	}
	return C.uint32_t(count)
}

func flag(is bool) C.int32_t {
	if is {
		return 1
	}
	return 0
}

// withNul lends C a copy that ends in NUL.
func withNul(s string) *C.char { return chars(append([]byte(s), 0)) }
