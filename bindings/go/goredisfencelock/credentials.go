package goredisfencelock

import (
	"context"
	"reflect"
)

// provider is the credentials provider of a go-redis client. The zero value stands for none.
type provider struct {
	// original is the program's function, which identifies the provider.
	original    reflect.Value
	credentials func(context.Context) (user, password string, err error)
}

// readProvider returns the provider that go-redis would use with these options.
func readProvider(options any) provider {
	original := field(options, "CredentialsProviderContext")
	if !isSet(original) {
		original = field(options, "CredentialsProvider")
	}
	if !isSet(original) {
		return provider{}
	}
	var call func(context.Context) (string, string, error)
	switch function := original.Interface().(type) {
	case func(context.Context) (string, string, error):
		call = function
	case func() (string, string):
		call = func(context.Context) (string, string, error) {
			user, password := function()
			return user, password, nil
		}
	}
	sendsEmptyPassword := isSet(field(options, "AuthEmptyPassword"))
	credentials := func(ctx context.Context) (string, string, error) {
		user, password, err := call(ctx)
		if password == "" && !sendsEmptyPassword {
			// Without a password, go-redis stays the default user.
			user = ""
		}
		return user, password, err
	}
	return provider{original: reflect.ValueOf(original.Interface()), credentials: credentials}
}

// isSame reports whether both providers are the same closure. Their Values hold the closure's address, while Pointer
// returns that of its code, which closures with different secrets share.
func (p provider) isSame(other provider) bool { return p.original == other.original }
