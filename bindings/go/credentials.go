package fencelock

import (
	"context"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Credentials sets a function that returns the user and the password for Redis or PostgreSQL, in place of the URL's. Use
// it for passwords that rotate, and for tokens of IAM, Entra or Vault. An empty user stands for the URL's, and nil means
// no function. On Kubernetes, the password is the bearer token. Other backends fail with [ErrUnsupported].
//
// The function is called before new connections are opened, on a goroutine of its own, and may block. It must be safe
// for concurrent use. Its context is cancelled when the client is closed. Let it cache a token while that is valid.
//
// If the function fails, panics or takes more than 500 ms, its last result is used. Without one, the connection fails with
// [ErrUnavailable]. The text of the function's error appears in errors and logs, so keep secrets out of it.
func Credentials(function func(ctx context.Context) (user, password string, err error)) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) {
		o.Login = nil
		if function != nil {
			o.Login = engine.NewLogin(function)
		}
	}}
}
